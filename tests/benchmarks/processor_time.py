"""Read the CPU time of other processes."""

from __future__ import annotations

import time
from collections.abc import Iterable


def used(processes: Iterable[int]) -> float:
    """Return the total CPU seconds that the processes with these IDs have used."""
    # This is Linux's ID of a process's CPU clock. /proc counts only hundredths of a second.
    return sum(time.clock_gettime(~process << 3 | 2) for process in processes)
