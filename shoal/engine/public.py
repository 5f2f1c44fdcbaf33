"""Keeps deprecated names from version 0.1 working, but hides them from `help()` and editors."""

from __future__ import annotations

from abc import ABCMeta
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from inspect import Parameter, iscoroutinefunction, signature
from typing import Any, TypeVar, cast

from shoal.engine.fork import ProcessBound

_Function = TypeVar("_Function", bound=Callable[..., Any])


class _HidesAliases(ABCMeta):
    """A metaclass that omits deprecated aliases from `dir(cls)`, and therefore from `help()`."""

    def __dir__(cls) -> Iterable[str]:
        return _without_aliases(cls, super().__dir__())


class PublicObject(ProcessBound, metaclass=_HidesAliases):
    """Base class of public objects. `dir()` omits undocumented aliases (see `add_aliases`)."""

    def __dir__(self) -> Iterable[str]:
        return _without_aliases(type(self), super().__dir__())


def _without_aliases(cls: type, names: Iterable[str]) -> list[str]:
    hidden = {name for base in cls.__mro__ for name in vars(base).get("_aliases", ())}
    return [name for name in names if name not in hidden]


def add_aliases(cls: type[PublicObject], **aliases: object) -> None:
    """Add undocumented aliases to a class, for example to keep a method's old name working.

    Each keyword argument becomes a class attribute. Static analysis tools do not see the aliases.
    """
    for name, member in {**aliases, "_aliases": tuple(aliases)}.items():
        setattr(cls, name, member)


def arguments_of(variables: Mapping[str, Any]) -> dict[str, Any]:
    """Return a method's arguments, given `locals()` in its first statement."""
    return {name: value for name, value in variables.items() if name not in {"self", "__class__"}}


def renamed_argument(old: str, new: str) -> Callable[[_Function], _Function]:
    """Return a decorator that lets a function accept a keyword argument by its former name."""

    def translate(options: dict[str, Any]) -> dict[str, Any]:
        if old in options:
            if new in options:
                raise TypeError(f"{old}= is the former name of {new}=: pass only {new}=")
            options[new] = options.pop(old)
        return options

    def decorate(function: _Function) -> _Function:
        def call(*args: Any, **options: Any) -> Any:
            return function(*args, **translate(options))

        async def call_async(*args: Any, **options: Any) -> Any:
            return await function(*args, **translate(options))

        wrapper: Any = wraps(function)(call_async if iscoroutinefunction(function) else call)
        current = signature(function)
        parameters = list(current.parameters.values())
        if parameters[-1].kind is not Parameter.VAR_KEYWORD:
            parameters.append(Parameter("aliases", Parameter.VAR_KEYWORD))
        wrapper.__signature__ = current.replace(parameters=parameters)
        return cast("_Function", wrapper)

    return decorate
