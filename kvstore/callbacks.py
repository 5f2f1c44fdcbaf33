"""Refuses async functions where nothing awaits them. Several packages have a copy of this file.

A coroutine that is not awaited does nothing, and is truthy.
"""

from __future__ import annotations

from functools import partial
from types import CoroutineType, FunctionType, MethodType
from typing import Any, Final

_ASYNC_FLAGS: Final = 0x80 | 0x200  # `inspect.CO_COROUTINE` and `inspect.CO_ASYNC_GENERATOR`


def _is_async(function: Any) -> bool:
    """Recognise an `async def`, also in a `partial` or as `__call__`. Faster than `inspect`."""
    code = getattr(function, "__code__", None)
    # A decorator's proxy, such as wrapt's, has the code of the function that it wraps.
    is_proxy = type(function) not in (FunctionType, MethodType) and hasattr(function, "__wrapped__")
    if code is None or is_proxy:
        if isinstance(function, partial):
            return _is_async(function.func)
        code = getattr(type(function).__call__, "__code__", None)
    flags = getattr(code, "co_flags", 0)
    return type(flags) is int and flags & _ASYNC_FLAGS != 0  # A mock's flags are a mock.


def check_plain(function: object, name: str) -> None:
    if function is not None and _is_async(function):
        raise _not_plain(name)


def check_plain_methods(owner: object, *names: str) -> None:
    for name in names:
        if _is_async(getattr(owner, name, None)):
            raise TypeError(
                f"`{type(owner).__name__}.{name}` must not be async: it is never awaited"
            )


def check_not_coroutine(result: object, name: str) -> None:
    """Refuse a coroutine that a lambda or a decorator has returned. A task runs by itself."""
    if type(result) is CoroutineType:
        result.close()
        raise _not_plain(name)


def check_finished(result: object, name: str) -> None:
    """Refuse a coroutine, a task or a future from a write that must be durable when it returns."""
    check_not_coroutine(result, name)
    if hasattr(type(result), "add_done_callback"):
        raise TypeError(f"`{name}` must finish before it returns: its future is never awaited")


def is_true(result: object, name: str) -> bool:
    """Return the truth of a predicate's result, which must not be awaitable."""
    if type(result) is not bool and hasattr(type(result), "__await__"):
        check_not_coroutine(result, name)
        raise _not_plain(name)
    return bool(result)


def _not_plain(name: str) -> TypeError:
    return TypeError(f"`{name}` must be a plain function, not async: it is never awaited")
