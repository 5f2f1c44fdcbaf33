"""Finds the memory limit of this process."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from shoal.base.platforms import physical_memory


def memory_limit(root: Path = Path("/")) -> int | None:
    """Return the lowest limit of the process's control groups and the machine; None if unknown."""
    limits = [physical_memory()]
    for file in _limit_files(root):
        with suppress(OSError, ValueError):  # absent, or "max"
            limits.append(int(file.read_bytes()))
    return min((each for each in limits if each > 0), default=None)


def _limit_files(root: Path) -> Iterator[Path]:
    try:
        lines = os.fsdecode((root / "proc/self/cgroup").read_bytes()).splitlines()
    except OSError:
        return
    for line in lines:
        controllers, _, path = line.partition(":")[2].partition(":")
        if not controllers:  # cgroup v2
            mount, name = "sys/fs/cgroup", "memory.max"
        elif "memory" in controllers.split(","):
            mount, name = "sys/fs/cgroup/memory", "memory.limit_in_bytes"
        else:
            continue
        group = Path(path.lstrip("/"))
        for each in (group, *group.parents):  # a container sees its own group as the root
            yield root / mount / each / name
