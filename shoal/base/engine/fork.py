"""Releases Shoal's inherited sockets and directory locks in a forked child process.

A forked child inherits all file descriptors. If the child kept them open, a server's ports would
stay bound and its directory would stay locked, even after the parent had exited. In the child, this
module therefore replaces Shoal's descriptors with `/dev/null`. A socket is replaced only if the
event loop of the background I/O thread is monitoring that socket.

uWSGI forks in C, and runs no hook of `os.register_at_fork`. Its workers therefore keep the
descriptors, and only their process ID shows the fork.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from os import getpid  # not the simulated one of `shoal.testing`
from typing import NoReturn
from weakref import WeakMethod

#: Any thread adds and removes items, each in one atomic operation.
_held: dict[object, WeakMethod[Callable[[], Iterable[int]]]] = {}

#: Has one item for each fork that led to this process.
_forks: list[None] = []


def this_process() -> tuple[int, int]:
    """Return a value that no ancestor has had. A process ID alone can be reused."""
    return len(_forks), getpid()


def let_go_in_children(descriptors: Callable[[], Iterable[int]]) -> None:
    """Register file descriptors that a forked child process must not keep open.

    After a fork, Shoal replaces each of these descriptors with `/dev/null` in the child.

    Args:
        descriptors: A bound method that returns the descriptors. The method is referenced weakly.
    """
    key = object()
    _held[key] = WeakMethod(descriptors, partial(_held.pop, key))  # the reference is the default


def _let_go() -> None:
    """In a forked child process, replace Shoal's inherited file descriptors with `/dev/null`.

    The descriptors are not simply closed, because Python objects still own the descriptor numbers.
    If a number were reused, its old owner would later close an unrelated file.
    """
    nothing = os.open(os.devnull, os.O_RDWR)
    for held in _held.copy().values():
        descriptors = held()
        for descriptor in () if descriptors is None else tuple(descriptors()):
            with suppress(OSError):
                os.dup2(nothing, descriptor, inheritable=False)
    os.close(nothing)
    _held.clear()


if hasattr(os, "register_at_fork"):  # pragma: no branch - Windows does not fork
    os.register_at_fork(after_in_child=partial(_forks.append, None))
    os.register_at_fork(after_in_child=_let_go)


class ProcessBound:
    """An object that is bound to its process, and therefore cannot be pickled."""

    def __reduce__(self) -> NoReturn:
        name = type(self).__name__
        raise TypeError(
            f"a {name} belongs to its process and cannot be pickled: create a separate {name} in "
            "the other process"
        )
