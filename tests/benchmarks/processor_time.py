"""Read the CPU time of other processes."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path


def used(processes: Iterable[int]) -> float:
    """Return the total CPU seconds that the processes with these IDs have used."""
    ticks = 0
    for process in processes:
        fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
        ticks += int(fields[11]) + int(fields[12])
    return ticks / os.sysconf("SC_CLK_TCK")
