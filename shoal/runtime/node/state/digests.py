"""Computes the store's digest in steps, while the store continues to change.

Every check hashes every key. An incremental digest would slow down each write, and would miss a
value that was damaged in memory. Unlike `Store.digest`, this digest omits the configuration and the
extent of the history, whose defaults differed between the releases that wrote today's snapshots.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from itertools import chain
from typing import Final

from kvstore.entry import VALUE
from kvstore.snapshots.export import View
from kvstore.state.digest import row_hash, rows_hash, total
from shoal.runtime.node.state.pacing import Pace

_STEP_BYTES: Final = 1 << 20


class PendingDigest(Pace):
    """The digest of `view` and `extra`, for the check at the log index `index`."""

    __slots__ = ("_parts", "_sum", "_view", "index")

    def __init__(self, index: int, view: View, extra: object) -> None:
        super().__init__()
        self.index = index
        self._view = view
        self._parts = chain(_extra(view, extra), _parts(view))
        self._sum = 0

    def step(self) -> bytes | None:
        """Hash one batch of rows; return the digest after the last batch."""
        part = next(self._parts, None)
        if part is not None:
            self._sum += part
            return None
        self.close()
        return total(self._sum).to_bytes(8, "big")

    def close(self) -> None:
        """Release the view, which keeps the store from freeing its history."""
        self._view.close()


def _extra(view: View, extra: object) -> Iterator[int]:
    try:
        while isinstance(extra, Generator):
            next(extra)
            yield 0
    except StopIteration as end:
        extra = end.value
    yield row_hash("extra", (view.applied_index, view.revision, extra))


def _parts(view: View) -> Iterator[int]:
    for section, rows in view.batches():
        if section != "entries":  # the first section
            break
        start = size = 0
        for end, row in enumerate(rows, 1):
            size += len(row[VALUE])
            if size >= _STEP_BYTES:
                yield rows_hash(section, rows[start:end])
                start, size = end, 0
        yield rows_hash(section, rows[start:])
    for section, rows in view.small_batches():
        yield rows_hash(section, rows)
