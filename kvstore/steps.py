"""Helpers for long work that a generator divides into short steps."""

from __future__ import annotations

from collections.abc import Generator, Iterable, Iterator
from itertools import islice
from typing import TypeAlias, TypeVar

T = TypeVar("T")

#: A generator that yields between its steps, and returns a result.
Steps: TypeAlias = Generator[None, None, T]


def complete(steps: Steps[T]) -> T:
    """Run the remaining steps, and return their result."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: T = end.value
        return result


def slices(items: Iterable[T], size: int) -> Iterator[list[T]]:
    """Yield lists of up to `size` items.

    >>> list(slices("abc", 2))
    [['a', 'b'], ['c']]
    """
    items = iter(items)
    while part := list(islice(items, size)):
        yield part
