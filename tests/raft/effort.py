"""Measures the cost of work in counts that are the same on every host."""

from __future__ import annotations

import gc
import sys
import tracemalloc
from collections.abc import Callable
from types import FrameType


def calls_of(work: Callable[[], object]) -> int:
    """Return the number of function calls that `work()` makes, including calls of C functions."""
    count = 0

    def note(frame: FrameType, event: str, arg: object) -> None:  # as it is called
        nonlocal count
        count += event in ("call", "c_call")

    before, collects = sys.getprofile(), gc.isenabled()
    gc.disable()  # A collection would run other tests' finalizers and callbacks.
    sys.setprofile(note)
    try:
        work()
    finally:
        sys.setprofile(before)
        if collects:
            gc.enable()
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
