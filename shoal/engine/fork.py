"""What a forked process must let go: descriptors of things that live on in its parent.

A child has copies of all descriptors. As long as it lives, they would keep a server's ports taken
and its directory locked after the parent has ended.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NoReturn
from weakref import WeakMethod

_held: list[WeakMethod[Callable[[], Iterable[int]]]] = []


def let_go_in_children(descriptors: Callable[[], Iterable[int]]) -> None:
    """Have forked processes close descriptors.

    Args:
        descriptors: A method that returns them. It is forgotten with its object.
    """
    _held[:] = [method for method in _held if method() is not None]
    _held.append(WeakMethod(descriptors))


def _let_go() -> None:
    """In a child, put nothing in the place of each descriptor.

    Python's objects still own the numbers and close them some day, so they must not be reused.
    """
    nothing = os.open(os.devnull, os.O_RDWR)
    for held in _held:
        descriptors = held()
        for descriptor in () if descriptors is None else tuple(descriptors()):
            with suppress(OSError):
                os.dup2(nothing, descriptor, inheritable=False)
    os.close(nothing)
    _held.clear()


if hasattr(os, "register_at_fork"):  # not on Windows, where nothing forks
    os.register_at_fork(after_in_child=_let_go)


class ProcessBound:
    """An object that is no good in another process, where `multiprocessing` would send it."""

    def __reduce__(self) -> NoReturn:
        name = type(self).__name__
        raise TypeError(f"a {name} belongs to its process: start another one in the other process")
