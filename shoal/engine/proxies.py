"""Methods that run on the engine, with the arguments, types and descriptions of the originals.

The class that has them names its original `core`, and has a method `run_core` for coroutines.
"""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from inspect import Parameter, signature
from typing import Any, Concatenate, ParamSpec, TypeVar

_P = ParamSpec("_P")
_T = TypeVar("_T")


def same_signature(
    original: Callable[_P, Any],
) -> Callable[[Callable[..., None]], Callable[Concatenate[Any, _P], None]]:
    """Give a constructor the arguments of another class."""

    def give(constructor: Callable[..., None]) -> Callable[Concatenate[Any, _P], None]:
        taken = signature(original, eval_str=True)
        itself = Parameter("self", Parameter.POSITIONAL_ONLY)
        constructor.__signature__ = taken.replace(  # type: ignore[attr-defined]
            parameters=[itself, *taken.parameters.values()]
        )
        return constructor

    return give


def same_docstring(original: type) -> Callable[[type[_T]], type[_T]]:
    """Give a class the descriptions of another one's arguments."""

    def give(other: type[_T]) -> type[_T]:
        _, heading, arguments = (original.__doc__ or "").partition("    Args:\n")
        if heading:  # else Python was told to leave out docstrings
            other.__doc__ = f"{(other.__doc__ or '').rstrip()}\n\n{heading}{arguments}"
        return other

    return give


def proxy_async(
    method: Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]],
) -> Callable[Concatenate[Any, _P], Coroutine[Any, Any, _T]]:
    """Return a method that awaits the original on the engine."""
    name = method.__name__

    @wraps(method)
    async def relay(front: Any, /, *args: _P.args, **options: _P.kwargs) -> _T:
        result: _T = await front.run_core(getattr(front.core, name)(*args, **options))
        return result

    return relay


def proxy_read(method: Callable[Concatenate[Any, _P], _T]) -> Callable[Concatenate[Any, _P], _T]:
    """Return a method that calls the original, which changes nothing."""
    name = method.__name__

    @wraps(method)
    def look(front: Any, /, *args: _P.args, **options: _P.kwargs) -> _T:
        result: _T = front.look(lambda core: getattr(core, name)(*args, **options))
        return result

    return look


def proxy_call(method: Callable[Concatenate[Any, _P], _T]) -> Callable[Concatenate[Any, _P], _T]:
    """Return a method that calls the original on the engine."""
    name = method.__name__

    @wraps(method)
    def ask(front: Any, /, *args: _P.args, **options: _P.kwargs) -> _T:
        result: _T = front.ask_core(lambda: getattr(front.core, name)(*args, **options))
        return result

    return ask
