"""Compares the data that the applications of several first servers hold at bootstrap.

The first leader puts its state into the log before any command, or only digests if the state is too
large. A server whose state differs adopts the leader's, because equal states may have different
snapshots. It halts instead if the state is not in the log. It also halts if its own state is
larger, and it either bootstraps the cluster in this run or has checkpoints: it would lose data.
At a restart, data cannot be told from a later release's fields, so a much larger state only warns.
"""

from __future__ import annotations

from collections.abc import Iterable
from hashlib import blake2b
from typing import Final

from attrs import frozen

_STATE_BYTES_MAX: Final = 1 << 20

#: Logged instead of a state that does not fit into an entry.
STATE_TOO_LARGE: Final = None
#: Logged instead of a state that was serialized after the election. Commands may precede the entry,
#: and adopting the state would undo them.
STATE_TOO_LATE: Final = False


@frozen
class Preloaded:
    """An application's snapshot at bootstrap.

    Attributes:
        digests: Two states are equal if they share a digest.
        size: The snapshot's size.
        state: The snapshot, or `STATE_TOO_LARGE`.
        version: The version of the snapshot's format. A logged entry may lack it.
    """

    digests: tuple[bytes, ...]
    size: int
    state: bytes | None
    version: int

    @classmethod
    def of(cls, chunks: Iterable[bytes], version: int) -> Preloaded:
        digest, size, kept = blake2b(digest_size=16), 0, []
        for chunk in chunks:
            digest.update(chunk)
            size += len(chunk)
            if size <= _STATE_BYTES_MAX:
                kept.append(chunk)
        state = b"".join(kept) if size <= _STATE_BYTES_MAX else STATE_TOO_LARGE
        return cls((digest.digest(),), size, state, version)
