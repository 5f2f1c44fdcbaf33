"""Shared benchmark helpers: sample member data, CPU and memory measurement, and JSON output."""

from __future__ import annotations

import gc
import json
import logging
import statistics
import sys
import time
import tracemalloc
from collections.abc import Callable

#: The results of one process: row name -> [median, best] or [median, worst].
Figures = dict[str, list[float]]

#: Measurement name -> the function to run in a separate process, or the reason why the package does
#: not support the measurement. Measurements that do not apply are omitted.
Measures = dict[str, Callable[[], Figures] | str]

#: A function that performs an operation the given number of times and returns the CPU seconds.
Run = Callable[[int], float]

MEMBERS = 1000
MEMBERS_SETTLED = 300
BATCH = 256
REPEATS = 7


def answer(measures: Measures) -> None:
    """Run the measurement named on the command line, and print the results as JSON."""
    logging.disable(logging.CRITICAL)
    work = measures[sys.argv[1]]
    assert callable(work), work
    print(json.dumps(work()))


def micros(run: Run, count: int) -> list[float]:
    """Return the median and minimum CPU microseconds per operation."""
    run(count)
    gc.collect()
    gc.freeze()
    figures = [run(count) / count * 1e6 for _ in range(REPEATS)]
    return [statistics.median(figures), min(figures)]


def timed(work: Callable[[], object]) -> float:
    begun = time.process_time()
    work()
    return time.process_time() - begun


def host(index: int) -> str:
    return f"10.{index >> 16 & 255}.{index >> 8 & 255}.{index & 255}"


def address(index: int) -> str:
    return f"{host(index)}:7946"


def meta(version: int) -> str:
    return f"{version:032d}"


def bytes_per_member(fill: Callable[[int], object], count: int) -> list[float]:
    """Return the bytes per member that remain allocated after `fill(count)`."""
    fill(1)
    gc.collect()
    tracemalloc.start()
    fill(count)
    gc.collect()
    kept = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    return [kept / count, kept / count]
