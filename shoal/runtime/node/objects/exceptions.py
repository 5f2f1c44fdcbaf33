"""Encodes a replicated method's exception on the server, and rebuilds it for the caller.

Decoding never imports a module, because the exception's class name comes from another process and
is not trusted.
"""

from __future__ import annotations

import builtins
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, get_type_hints

import msgspec
from msgspec.msgpack import decode, encode

from shoal.runtime.node.objects.errors import MethodFailed

#: Maximum size of an exception's message in characters, and of its encoded arguments in bytes.
_SIZE_MAX: Final = 1 << 16


class _Raised(msgspec.Struct, array_like=True):
    """An encoded exception.

    A replicated method lists its expected exception classes in its decorator's `raises=` argument.
    `declared` is the name of the first listed class in the exception's method resolution order.
    `declared` is "" if the exception is not an instance of any listed class.
    """

    type_name: str
    message: str
    declared: str
    details: bytes


def type_name(kind: type) -> str:
    """Return the name under which `MethodFailed` reports an exception class.

    The name includes the class's module, unless the class is built in.
    """
    is_builtin = kind.__module__ == "builtins"
    return kind.__qualname__ if is_builtin else f"{kind.__module__}.{kind.__qualname__}"


def encode_exception(error: BaseException, declared: Sequence[type[Exception]]) -> bytes:
    """Encode an exception.

    If the exception's arguments are too large or cannot be encoded, its message is encoded instead.
    """
    message = "(the exception has no text)"
    with suppress(Exception):
        message = str(error)[:_SIZE_MAX].encode(errors="backslashreplace").decode()
    base = next((kind for kind in type(error).__mro__ if kind in declared), None)
    attributes = {} if base is None else _attributes(error)
    arguments = error.args
    if isinstance(error, OSError) and error.filename is not None:
        arguments = (error.errno, error.strerror, error.filename)
    details = encode((arguments if _fits(arguments) else (message,), attributes))
    name = "" if base is None else base.__qualname__
    return encode(_Raised(type_name(type(error)), message, name, details))


def decode_exception(data: bytes, declared: Sequence[type[Exception]]) -> Exception:
    """Rebuild the exception that `encode_exception` encoded.

    If the exception's class or one of its base classes is in `declared`, the result is an instance
    of that declared class. Otherwise, a built-in `Exception` other than `StopIteration` keeps its
    class. For all other exceptions, and if rebuilding fails, the result is a `MethodFailed`.
    """
    raised = decode(data, type=_Raised)
    with suppress(Exception):  # the caller's version of the class may differ
        arguments, attributes = decode(raised.details)
        for kind in declared:
            if kind.__qualname__ == raised.declared:
                return _rebuild(kind, arguments, attributes)
        builtin = getattr(builtins, raised.type_name)
        # A coroutine cannot raise `StopIteration`, and `SystemExit` would end the caller.
        if issubclass(builtin, Exception) and builtin is not StopIteration:
            error: Exception = builtin(
                *(_hashable(arguments) if builtin is KeyError else arguments)
            )
            return error
    return MethodFailed(raised.type_name, raised.message)


def _attributes(error: BaseException) -> dict[str, object]:
    slots = [name for kind in type(error).__mro__ for name in vars(kind).get("__slots__", ())]
    found = {name: getattr(error, name, None) for name in (*vars(error), *slots)}
    return {name: value for name, value in found.items() if name[:2] != "__" and _fits(value)}


def _fits(value: object) -> bool:
    try:
        data = encode(value)
        decode(data)
    except Exception:  # noqa: BLE001 - the value is the application's
        return False
    return len(data) <= _SIZE_MAX


def _hashable(value: Any) -> Any:
    """Convert lists to tuples recursively, so that a decoded dictionary key is hashable again.

    MessagePack decodes each tuple as a list.
    """
    return tuple(map(_hashable, value)) if isinstance(value, list) else value


def _rebuild(kind: type[Exception], arguments: list[Any], attributes: dict[str, Any]) -> Exception:
    """Create an exception without calling its `__init__`.

    `__init__` is skipped because it may not accept the values in the exception's `args`.
    """
    error = kind.__new__(kind, *arguments)
    object.__setattr__(error, "args", tuple(arguments))
    hints: dict[str, Any] = {}
    with suppress(NameError, TypeError):
        hints = get_type_hints(kind.__init__) | get_type_hints(kind)
    for name, value in attributes.items():
        typed = value
        with suppress(msgspec.ValidationError, TypeError):
            typed = decode(encode(value), type=hints.get(name, Any))
        object.__setattr__(error, name, typed)
    return error
