"""The `writes` and `reads` decorators, which mark the methods of a replicated class.

This module also derives codecs from the type annotations of such a class.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable, Mapping
from functools import cache, partial
from typing import Any, ClassVar, Final, NamedTuple, TypeVar, get_type_hints, overload
from zlib import crc32

import msgspec
from msgspec.inspect import AnyType, DateTimeType
from msgspec.msgpack import Decoder, encode

from raft.statemachine.replicated.control import VERSION_MAX
from shoal.runtime.node.objects.contracts import Code, Command, Contract
from shoal.runtime.node.objects.fingerprints import fingerprint, read_source
from shoal.runtime.node.objects.guards import find_guards
from shoal.runtime.node.objects.manifests import Published, Signature, check_size
from shoal.runtime.node.objects.schemas import describe
from shoal.runtime.node.objects.state_codec import (
    StateCodec,
    check_annotation,
    complete,
    mentions,
    outline,
)
from shoal.runtime.node.objects.values import check_decoded, encode_argument, encode_with_offsets

_F = TypeVar("_F", bound=Callable[..., Any])

PYTHON: Final = "{}.{}".format(*sys.version_info)

_MARK: Final = "__shoal_method__"
_NAME_MAX: Final = 200
_NUMBERS: Final = (type(None), bool, int, float)
_SCALARS: Final = frozenset({*_NUMBERS, str, bytes})
_NAMED: Final = (inspect.Parameter.POSITIONAL_OR_KEYWORD, inspect.Parameter.KEYWORD_ONLY)

Raises = type[Exception] | Iterable[type[Exception]]


class _Mark(NamedTuple):
    writes: bool
    raises: tuple[type[Exception], ...]
    source: list[str]


@overload
def writes(method: _F, /) -> _F: ...
@overload
def writes(*, raises: Raises = ()) -> Callable[[_F], _F]: ...
def writes(method: Any = None, /, *, raises: Raises = ()) -> Any:
    """Mark a method as a command, which is replicated in the log and runs once on every server.

    The method must be deterministic, so use `command_time` and `command_random` for time and
    randomness. The decorator returns the original method, so the class also works without a
    cluster.

    Each call is logged with a fingerprint of the method's parameters, decorators and body, and is
    never replayed by other code. Comments, docstrings, formatting and the Python version do not
    count. The fingerprint misses changes to whatever the method refers to: other functions and
    methods, constants, closure variables, classes and libraries. Raise the class's `version` when
    you change those.

    Args:
        method: The method, when the decorator is used without arguments.
        raises: The application's exception classes that the method may raise. The caller receives
            these exceptions with their original type, instead of as `MethodFailed`. An instance of
            an unlisted subclass arrives as an instance of its nearest listed base class.
    """
    return _decorate(method, raises, is_write=True)


@overload
def reads(method: _F, /) -> _F: ...
@overload
def reads(*, raises: Raises = ()) -> Callable[[_F], _F]: ...
def reads(method: Any = None, /, *, raises: Raises = ()) -> Any:
    """Mark a method as a read, which runs on one server and must not modify the object.

    Args:
        method: The method, when the decorator is used without arguments.
        raises: The application's exception classes that the method may raise. The caller receives
            these exceptions with their original type, instead of as `MethodFailed`. An instance of
            an unlisted subclass arrives as an instance of its nearest listed base class.
    """
    return _decorate(method, raises, is_write=False)


def _decorate(method: Any, raises: Raises, *, is_write: bool) -> Any:
    declared = (raises,) if isinstance(raises, type) else tuple(raises)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in declared):
        raise TypeError(f"raises= must contain only subclasses of Exception, not {raises!r}")

    def mark(function: Any) -> Any:
        lazy = inspect.iscoroutinefunction, inspect.isgeneratorfunction, inspect.isasyncgenfunction
        if not inspect.isfunction(function) or any(test(function) for test in lazy):
            raise TypeError(f"{function!r} must be a plain method, without `async` or `yield`")
        setattr(
            function, _MARK, _Mark(is_write, declared, read_source(function) if is_write else [])
        )
        return function

    return mark if method is None else mark(method)


class Method:
    """A method decorated with `writes` or `reads`, and the codecs of its arguments and result.

    Raises:
        TypeError: An annotation is missing or not supported, or the method has `*args`, `**kwargs`
            or a positional-only parameter.
    """

    def __init__(self, name: str, function: Callable[..., Any]) -> None:
        self.name = name
        self.function = function
        self.writes, self.raises, self._source = getattr(function, _MARK)
        self.title = title = function.__qualname__
        try:
            hints = get_type_hints(function, include_extras=True)
        except NameError as error:
            raise TypeError(f"an annotation of {title} cannot be resolved: {error}") from None
        parameters = list(inspect.signature(function).parameters.values())[1:]
        for parameter in parameters:
            if parameter.kind not in _NAMED:
                raise TypeError(
                    f"{title} must have only parameters that can be passed by name: no "
                    "positional-only parameters, *args or **kwargs"
                )
        names = tuple(parameter.name for parameter in parameters)
        for each in (*names, "return"):
            subject = f"the result of {title}" if each == "return" else f"`{each}` of {title}"
            if each not in hints:
                raise TypeError(f"{subject} needs a type annotation")
            check_annotation(hints[each], subject)
        required = tuple(each.name for each in parameters if each.default is each.empty)
        self._hints, self._required = {each: hints[each] for each in names}, required
        self._encoders = {each: _argument_encoder(hints[each]) for each in names}
        self._positional = [each.name for each in parameters if each.kind is not each.KEYWORD_ONLY]
        fields: list[Any] = [
            (each, hints[each]) if each in required else (each, hints[each], msgspec.UNSET)
            for each in names
        ]
        arguments = msgspec.defstruct(name, fields, kw_only=True, forbid_unknown_fields=True)
        self._arguments: Decoder[Any] = Decoder(arguments)
        # The results of a batch must fit in one response, so a batch holds fewer calls unless the
        # result type is None, bool, int or float.
        self.calls_max = 128 if hints["return"] in _NUMBERS else 8
        self.result: Decoder[Any] = Decoder(hints["return"])
        self.result_format = crc32(outline(hints["return"]).encode()).to_bytes(4, "big")
        has_offsets = mentions(hints["return"], DateTimeType)
        has_any = mentions(hints["return"], AnyType)
        is_typed = has_offsets and not has_any
        self.encode_result: Callable[[Any], bytes] = encode_with_offsets if is_typed else encode
        # Raises if a value under `Any` would change. Digests use the bytes of `encode_result`.
        self.encode_checked = _argument_encoder(hints["return"]) if has_any else None

    def describe(self, cls: type, versions: tuple[int, int]) -> tuple[Signature, Command | None]:
        """Return what a server publishes about the method."""
        (lowest, highest), names = versions, tuple(self._hints)
        if not self.writes:
            return Signature(False, names, self._required, "", highest, lowest), None
        guards = find_guards(self.function, self._source, cls, versions)
        code = Code(
            fingerprint(self.function, self._source), highest, guards.since, guards.edited_since
        )
        since = highest if guards.may_exist else lowest
        signature = Signature(True, names, self._required, code.fingerprint, highest, since)
        return signature, Command((code,), {it: describe(self._hints[it]) for it in names})

    def encode_arguments(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> tuple[tuple[str, ...], bytes]:
        """Return the names of the parameters that a call passes, and the encoded arguments.

        The arguments are encoded as one mapping from parameter name to value.

        Raises:
            TypeError: The arguments do not match the method, or would arrive changed.
        """
        named = dict(zip(self._positional, args, strict=False), **kwargs)
        if len(named) != len(args) + len(kwargs):
            raise TypeError(
                f"{self.title}() got too many arguments, or multiple values for one argument"
            )
        try:
            data = encode(named)
            decoded = self._arguments.decode(data)
            for name, value in named.items():
                if type(value) not in _SCALARS or type(getattr(decoded, name)) is not type(value):
                    named[name] = msgspec.Raw(self._encoders[name](value))
                    data = b""
        except (TypeError, OverflowError, msgspec.MsgspecError) as error:
            raise TypeError(f"invalid arguments for {self.title}(): {error}") from None
        return tuple(named), data or encode(named)

    def decode_arguments(self, data: bytes, *, exact: bool = True) -> dict[str, Any]:
        """Decode the keyword arguments of a call; raise if they do not match the annotations.

        With `exact`, also raise if a value would change, for example by losing an unknown field.
        """
        values = msgspec.structs.asdict(self._arguments.decode(data))
        values = {name: value for name, value in values.items() if value is not msgspec.UNSET}
        if exact:
            check_decoded(data, values)
        complete(values, self._arguments)
        return values


def _argument_encoder(annotation: Any) -> Callable[[Any], bytes]:
    root = msgspec.inspect.type_info(annotation)
    root = root.type if isinstance(root, msgspec.inspect.Metadata) else root
    is_any = isinstance(root, (AnyType, msgspec.inspect.CustomType))
    has_any = mentions(annotation, AnyType)
    return partial(encode_argument, decoder=Decoder(annotation), has_any=has_any, is_any=is_any)


class Definition:
    """Describes a replicated object's class: its `@shoal.writes` and `@shoal.reads` methods.

    Raises:
        TypeError: `cls` is not a class, has no decorated method, or has an invalid decorated
            method.
    """

    def __init__(self, cls: type) -> None:
        if not isinstance(cls, type):
            raise TypeError(f"a replicated object needs a class, not {cls!r}")
        self.cls = cls
        self.versions = _declared_versions(cls)
        members = {name: value for base in cls.__mro__[::-1] for name, value in vars(base).items()}
        functions = {name: value for name, value in members.items() if inspect.isfunction(value)}
        self.methods = {
            name: Method(name, value) for name, value in functions.items() if hasattr(value, _MARK)
        }
        if not self.methods:
            raise TypeError(
                f"{cls.__name__} has no method decorated with @shoal.writes or @shoal.reads"
            )
        # A caller may pass a base class's method to call its override.
        self._by_function = {
            vars(base)[name]: method
            for name, method in self.methods.items()
            for base in cls.__mro__
            if inspect.isfunction(vars(base).get(name))
        }

    def find(self, function: Callable[..., Any]) -> Method:
        """Return the `Method` that describes `function`.

        If the class overrides `function`, the result describes the override.

        Raises:
            TypeError: The function is not a decorated method of the class.
        """
        method = self._by_function.get(function)
        if method is None:
            name = getattr(function, "__qualname__", repr(function))
            raise TypeError(
                f"{name} is not a method of {self.cls.__name__} that is decorated with "
                "@shoal.writes or @shoal.reads"
            )
        return method


class ServerDefinition(Definition):
    """A `Definition`, plus the codec of the state and what the server publishes."""

    def __init__(self, cls: type) -> None:
        super().__init__(cls)
        self.state = StateCodec(cls)
        if _constant(cls, "version") is None:
            for method in self.methods.values():
                if "command_version" in method.function.__code__.co_names and hasattr(
                    cls, "version"
                ):
                    raise TypeError(
                        f"{method.title} calls command_version(), but {cls.__name__}.version is not"
                        " a declared version: assign a positive integer, without an annotation"
                    )
        described = {name: it.describe(cls, self.versions) for name, it in self.methods.items()}
        state, version = self.state, self.versions[1]
        self.contract = Contract(
            {name: command for name, (_, command) in sorted(described.items()) if command},
            state.version,
            state.schema,
            Code(state.migration, version, version, version),
            (PYTHON,),
        )
        self.published = Published({name: it for name, (it, _) in described.items()}, self.contract)


def _constant(cls: type, name: str) -> int | None:
    """Return a class attribute that is a valid version, unless it is part of the object's state."""
    value = getattr(cls, name, None)
    if type(value) is not int or not 1 <= value <= VERSION_MAX:
        return None
    for base in cls.__mro__:
        hint = inspect.get_annotations(base).get(name, ClassVar)
        if "ClassVar" not in str(hint):
            return None
    return value


def _declared_versions(cls: type) -> tuple[int, int]:
    highest = _constant(cls, "version")
    if highest is None:
        return 1, 1
    lowest = _constant(cls, "min_version") or 1
    if lowest > highest:
        raise TypeError(f"{cls.__name__}.min_version must not exceed {cls.__name__}.version")
    return lowest, highest


def check_name(name: str) -> str:
    """Validate and return the name of a replicated object."""
    if not isinstance(name, str):
        raise TypeError(f"the name of a replicated object must be a str, not {name!r}")
    if not 0 < len(name) <= _NAME_MAX or not name.isprintable():
        raise ValueError(
            f"the name of a replicated object must have 1 to {_NAME_MAX} printable characters"
        )
    return name


def define_all(replicated: Mapping[str, type] | None) -> dict[str, ServerDefinition]:
    """Validate a node's `replicated` argument, and return each object's definition by name."""
    if replicated is not None and not isinstance(replicated, Mapping):
        raise TypeError(f"replicated must map names to classes, not {replicated!r}")
    define = cache(ServerDefinition)
    definitions = {
        check_name(name): define(cls) if isinstance(cls, type) else ServerDefinition(cls)
        for name, cls in (replicated or {}).items()
    }
    check_size({name: each.published for name, each in definitions.items()})
    return definitions
