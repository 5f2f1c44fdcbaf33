"""Measures the cost of work in counts that are the same on every host."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable

from tests.support import profiling


def calls_of(work: Callable[[], object]) -> int:
    """Return the number of function calls that `work()` makes, including calls of C functions."""
    return len(profiling.calls_of(work, events=("call", "c_call")))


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
