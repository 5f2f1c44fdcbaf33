"""Refuses the arguments of a driver that would otherwise fail late or silently."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from inspect import CO_ASYNC_GENERATOR, CO_COROUTINE
from types import FunctionType
from typing import Final
from weakref import WeakValueDictionary

from raft.callbacks import check_not_coroutine, check_plain, check_plain_methods
from raft.statemachine import Extended

__all__ = [
    "check_announcements",
    "check_application",
    "check_functions",
    "check_not_coroutine",
    "check_read",
    "mark_used",
]

_METHODS: Final = (
    *("apply", "query", "snapshot", "restore", "snapshot_chunks", "restore_chunks"),
    *("state_digest", "upgrade", "next_deadline", "expire", "backup_restored"),
    *("load_checkpoint", "save_checkpoint", "append_checkpoint"),
)

_ASYNC: Final = CO_COROUTINE | CO_ASYNC_GENERATOR

#: The applications that a driver has run, by `id`.
_used: Final[WeakValueDictionary[int, object]] = WeakValueDictionary()


def check_application(application: object) -> None:
    for part in _parts(application):
        check_application(part)
    name = type(application).__name__
    check_plain_methods(application, *_METHODS)
    if id(application) in _used and not hasattr(application, "load_checkpoint"):
        raise ValueError(
            f"another driver has used this {name}, and the log would be applied to it twice: pass a"
            " new instance"
        )


def _parts(application: object) -> tuple[object, ...]:
    return (application.base, application.extension) if isinstance(application, Extended) else ()


def mark_used(application: object) -> None:
    for part in _parts(application):
        mark_used(part)
    with suppress(TypeError):  # It has `__slots__` without `__weakref__`.
        _used[id(application)] = application


def check_functions(**functions: object) -> None:
    for name, function in functions.items():
        if function is not None and not callable(function):
            raise TypeError(f"`{name}` must be a function, not {type(function).__name__}")
        check_plain(function, name)


def check_read(function: object) -> None:
    """Like `check_functions`, which would take much of a read's time."""
    if type(function) is not FunctionType or function.__code__.co_flags & _ASYNC:
        check_functions(function=function)


def check_announcements(texts: Iterable[str | bytes | None]) -> list[str | bytes]:
    """Return the announcements that are not empty."""
    if isinstance(texts, (str, bytes, dict)):
        raise TypeError(f"pass a list of announcements, not {type(texts).__name__}")
    found = [text for text in texts if text]
    for text in found:
        if not isinstance(text, (str, bytes)):
            raise TypeError(f"an announcement must be str or bytes, not {type(text).__name__}")
    return found
