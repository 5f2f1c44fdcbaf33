"""An object's last encoded state and its later entries, which the I/O thread keeps.

They stand in for the object in a snapshot if its state cannot be encoded, or its thread is busy
with a slow method. A server that restores such a snapshot executes the entries again.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import msgspec

from shoal.runtime.node.objects.instance import CHECK, Entry, Saved


class Journal:
    """Starts with the state of one object at the log index `index`.

    Attributes:
        has_changed: Whether the state may have changed since the last attempt to encode it.
        trial_at: The earliest time of the next attempt, apart from snapshots.
        size: The size in bytes of the state and the entries.
    """

    def __init__(self, saved: Saved, index: int) -> None:
        self.has_changed, self.trial_at = bool(saved.header.backlog), 0.0
        self._entries: list[tuple[Entry, int]] = []
        self._index = index
        self.rebase(saved, index)

    def append(self, entry: Entry, version: int) -> None:
        if entry.payload != CHECK:
            self.has_changed = True
        elif self._entries and self._entries[-1][0].payload == CHECK:
            self.size -= len(self._entries.pop()[0].payload)
        self._entries.append((entry, version))
        self.size += len(entry.payload)

    def rebase(self, saved: Saved, index: int) -> None:
        """Continue from the state that the copy had at the log index `index`."""
        if index >= self._index:
            self._saved, self._index = saved, index
            self._entries = [each for each in self._entries if each[0].position > index]
            entries = [*saved.header.backlog, *(entry for entry, _ in self._entries)]
            self.size: int = len(saved.state) + sum(len(each.payload) for each in entries)

    def freeze(self) -> Callable[..., Saved]:
        """Return a function that returns the current state, with the entries as its backlog."""
        return partial(_with_backlog, self._saved, self._entries.copy())


def _with_backlog(saved: Saved, entries: list[tuple[Entry, int]], *, is_unsaveable: bool) -> Saved:
    header = msgspec.structs.replace(
        saved.header,
        backlog=[*saved.header.backlog, *(entry for entry, _ in entries)],
        versions=saved.header.versions | {it.position: at for it, at in entries if at != 1},
        is_unsaveable=is_unsaveable,
    )
    return Saved(header, saved.state)
