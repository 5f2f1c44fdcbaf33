"""Measures the cost of work in counts that are the same on every host."""

from __future__ import annotations

import sys
import tracemalloc
from collections.abc import Callable
from types import FrameType

from tests.support.profiling import no_collections


@no_collections()
def calls_of(work: Callable[[], object]) -> int:
    """Return the number of function calls that `work()` makes, including calls of C functions."""
    count = 0

    def note(frame: FrameType, event: str, arg: object) -> None:  # as it is called
        nonlocal count
        count += event in ("call", "c_call")

    before = sys.getprofile()
    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count


def peak_of(work: Callable[[], object]) -> int:
    """Return the peak bytes that `work()` allocates, including its result."""
    tracemalloc.start()
    try:
        result = work()
        peak = tracemalloc.get_traced_memory()[1]
        del result
        return peak
    finally:
        tracemalloc.stop()
