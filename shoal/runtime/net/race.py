"""Tries several addresses at once, with staggered starts, so that a dead one causes little delay.

Source: RFC 8305 (Happy Eyeballs).
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from typing import Any, Final, TypeVar

from memberlist.node import Address
from shoal.errors import reduce_error

#: Seconds that an attempt runs before the next one starts too.
STAGGER: Final = 0.25

_T = TypeVar("_T")


class AllFailed(Exception):
    """Every attempt failed. `errors` holds their exceptions in the order of the attempts."""

    def __init__(self, errors: list[Exception]) -> None:
        super().__init__("; ".join(map(str, errors)))
        self.errors = errors

    __reduce__ = reduce_error


async def race(
    attempts: Iterable[Callable[[], Coroutine[Any, Any, _T]]],
    expected: type[Exception],
    discard: Callable[[_T], object] = bool,
    stagger: float = STAGGER,
) -> _T:
    """Return the result of the first attempt that succeeds, and cancel the others.

    `discard` receives the result of any other attempt that has succeeded too.

    Raises:
        AllFailed: Every attempt raised `expected` or `AllFailed`.
    """
    waiting, tasks = list(attempts), list[asyncio.Task[_T]]()
    running: list[asyncio.Task[_T]] = []
    try:
        while waiting or running:
            if waiting:
                tasks.append(asyncio.create_task(waiting.pop(0)()))
                running.append(tasks[-1])
            pause = stagger if waiting else None
            await asyncio.wait(running, timeout=pause, return_when=asyncio.FIRST_COMPLETED)
            for task in [each for each in running if each.done()]:
                running.remove(task)
                if not isinstance(task.exception(), (expected, AllFailed)):
                    return task.result()
    finally:
        for task in running:
            task.cancel()
            task.add_done_callback(partial(_drop, discard))
    errors: list[Exception] = []
    for error in (task.exception() for task in tasks):
        assert isinstance(error, Exception)
        errors += error.errors if isinstance(error, AllFailed) else [error]
    raise AllFailed(errors)


def _drop(discard: Callable[[_T], object], task: asyncio.Task[_T]) -> None:
    if not task.cancelled() and task.exception() is None:
        discard(task.result())


async def addresses_of(address: Address) -> list[Address]:
    """Return every address of a host name.

    A name that cannot be resolved is returned unchanged, so that connecting reports the error.
    """
    with suppress(ValueError):
        ip_address(address[0])
        return [address]
    try:
        found = await asyncio.get_running_loop().getaddrinfo(*address, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        return [address]
    return list(dict.fromkeys((str(info[4][0]), address[1]) for info in found))
