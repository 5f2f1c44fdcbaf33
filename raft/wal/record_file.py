"""One small durable value, kept in two files next to a log.

Each change appends a record to the file `NAME` and then to `NAME.copy`. A record is the value's
CRC-32 and size, four bytes each, and the value. A partly written record stays in the file, and is
skipped. If one file is damaged, outdated or missing, it is repaired from the other.
"""

from __future__ import annotations

from typing import Final
from zlib import crc32

from raft.wal.files import Files

_HEAD: Final = 8


class RecordFile:
    """The value must not be empty, and must never return to an earlier value."""

    def __init__(self, files: Files, name: str) -> None:
        self._files = files
        self._names = name, f"{name}.copy"

    def peek(self) -> bytes | None:
        """Return the latest value without modifying the files."""
        history = _newest(*map(self._read, self._names))
        return history[-1] if history else None

    def load(self) -> bytes | None:
        """Return the latest value, once it is durable in both files."""
        copies = [self._read(name) for name in self._names]
        history = _newest(*copies)
        if not history:
            return None
        for name, values in zip(self._names, copies, strict=True):
            # Sync even if nothing is appended, because data from a killed process may be readable
            # but not yet durable.
            self._append(name, [] if values[-1:] == history[-1:] else history)
        return history[-1]

    def save(self, value: bytes) -> None:
        for name in self._names:
            self._append(name, [value])

    def _append(self, name: str, values: list[bytes]) -> None:
        for value in values:
            self._files.append(name, crc32(value).to_bytes(4) + len(value).to_bytes(4) + value)
        self._files.sync(name)
        self._files.sync_directory()

    def _read(self, name: str) -> list[bytes]:
        data = self._files.read(name) if name in self._files.names() else b""
        at, values = 0, []
        while at + _HEAD < len(data):
            begin = at + _HEAD
            end = begin + int.from_bytes(data[at + 4 : begin])
            if begin < end <= len(data) and crc32(data[begin:end]).to_bytes(4) == data[at : at + 4]:
                values.append(data[begin:end])
                at = end
            else:
                at += 1
        return values


def _newest(first: list[bytes], copy: list[bytes]) -> list[bytes]:
    """Return the values of the more up-to-date file, without the duplicates that repairs leave."""
    return list(dict.fromkeys(copy if not first or first[-1] in copy else first))
