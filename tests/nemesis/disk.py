"""Simulates a power cut by discarding all writes that were not synced.

`record` makes a server process log the data that each write replaces, in a journal that survives
the process. After the process is killed, `forget` undoes the unsynced writes, newest first.
"""

from __future__ import annotations

import errno
import os
import pickle
import threading
import time
from pathlib import Path
from random import Random
from typing import Any, BinaryIO

#: Seconds that each sync takes while the file `SLOW` exists beside the journal.
SLOW_SYNC = 0.05
SLOW = "slow-disks"
#: While this file exists, no sync returns.
STALLED = "stalled-disks"
#: While this file exists, syncs do nothing: the mistake that a power cut must reveal.
NO_SYNCS = "no-syncs"
#: While a file with this suffix and the journal's stem exists, writes stop half way with ENOSPC.
FULL = ".full"


def record(journal: Path) -> None:
    """Patch `os` functions to record this process's subsequent writes and syncs in `journal`."""
    file = journal.open("ab", buffering=0)
    guard = threading.Lock()
    pwrite = os.pwrite

    def write(number: int, data: Any, position: int) -> int:
        with guard:
            size = os.fstat(number).st_size
            replaced = b""
            if position < size:
                with Path(f"/proc/self/fd/{number}").open("rb") as readable:
                    readable.seek(position)
                    replaced = readable.read(len(data))
            path = str(Path(f"/proc/self/fd/{number}").readlink())
            pickle.dump(("write", path, position, len(data), size, replaced), file)
            if journal.with_suffix(FULL).exists():
                pwrite(number, data[: len(data) // 2], position)
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            return pwrite(number, data, position)

    os.pwrite = write
    for name in ("fsync", "fdatasync"):
        setattr(os, name, _noted(getattr(os, name), guard, file))


def _noted(sync: Any, guard: threading.Lock, file: BinaryIO) -> Any:
    def noted(number: int) -> None:
        if Path(file.name).with_name(NO_SYNCS).exists():
            return
        path = str(Path(f"/proc/self/fd/{number}").readlink())
        with guard:  # what is written while it syncs may be lost
            pickle.dump(("begin", path), file)
        if Path(file.name).with_name(SLOW).exists():
            time.sleep(SLOW_SYNC)
        while Path(file.name).with_name(STALLED).exists():
            time.sleep(SLOW_SYNC)
        sync(number)
        with guard:
            pickle.dump(("synced", path), file)

    return noted


def forget(journal: Path, rng: Random) -> int:
    """Undo the unsynced writes. Part of each file's oldest unsynced write may survive.

    Returns:

        The number of lost writes.
    """
    unsynced: dict[str, list[tuple[int, int, int, bytes]]] = {}
    covered: dict[str, int] = {}
    with journal.open("rb") as file:
        while True:
            try:
                kind, path, *rest = pickle.load(file)
            except (EOFError, pickle.UnpicklingError):  # the end, or a note that was cut off
                break
            writes = unsynced.setdefault(path, [])
            if kind == "write":
                writes.append((rest[0], rest[1], rest[2], rest[3]))
            elif kind == "begin":
                covered[path] = len(writes)
            else:
                del writes[: covered.pop(path)]
    journal.unlink()
    lost = 0
    for path, writes in unsynced.items():
        if not writes or not Path(path).exists():
            continue
        lost += len(writes)
        with Path(path).open("r+b") as damaged:
            for number, (position, length, size, replaced) in reversed([*enumerate(writes)]):
                kept = 0 if number else rng.randrange(length + 1)
                damaged.seek(position + kept)
                damaged.write(replaced[kept:])
                damaged.truncate(max(size, position + kept))
    return lost
