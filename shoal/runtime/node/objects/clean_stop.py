"""A file that lists the objects whose every acknowledged command is in the server's snapshot.

A server writes the file at a clean stop, and deletes it before it serves again.
"""

from __future__ import annotations

import logging
from pathlib import Path

import msgspec

from shoal.base.platforms import sync_path

LOGGER = logging.getLogger("shoal.node")


class CleanStopFile:
    def __init__(self, directory: Path) -> None:
        self._path = directory / "clean-stop"

    def take(self) -> set[str]:
        """Delete the file durably, and return the names in it."""
        try:
            data = self._path.read_bytes()
        except FileNotFoundError:
            return set()
        self._path.unlink()
        sync_path(self._path.parent)
        try:
            return msgspec.json.decode(data, type=set[str])
        except msgspec.DecodeError:  # a torn write
            return set()

    def write(self, names: set[str]) -> None:
        """Write the file. If it is lost, the stop counts as a crash, which is safe."""
        try:
            self._path.write_bytes(msgspec.json.encode(sorted(names)))
        except OSError as error:
            LOGGER.warning("cannot record the clean stop: %s", error)
