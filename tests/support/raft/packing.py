"""Sample stored state."""

from __future__ import annotations

from raft.entries import Entries, Entry, EntryKind
from raft.membership.configuration import Configuration

CONFIGURATION = Configuration(voters=("n1", "n2", "n3"))

SAMPLE = Entries.of(
    [
        Entry(2, 7, kind=EntryKind.EMPTY),
        Entry(2, 8, b"set x"),
        Entry(2, 9, b"why", EntryKind.CONFIGURATION, CONFIGURATION),
        Entry(5, 10, b""),
        Entry(5, 11, kind=EntryKind.EMPTY),
    ]
)
