"""The state that a server keeps on disk: its hard state, its log, its snapshot.

Owns these values and what makes them consistent. Knows nothing of formats (`raft.wal`).

Source: Raft paper figure 2 (persistent state) and section 7.
"""

from __future__ import annotations

from typing import TypeAlias

from attrs import define, field, frozen

from raft.entries import NO_ENTRIES, Entries
from raft.membership.configuration import Configuration

#: Contents of a snapshot: bytes, or a view of a memory map, which is never copied as a whole.
SnapshotData: TypeAlias = bytes | memoryview


@define
class HardState:
    """The small part of what must survive a crash. Not frozen, because each `Persist` has one.

    Attributes:
        term: Latest term that the server has been in.
        voted_for: The server that it voted for in that term, or None.
        commit: Index known to be committed. It may lag behind, but never behind what it was when an
            entry of the log was handed out: a server with a later configuration in its log must
            know that the earlier one is committed (`raft.server.applying`).
        regressed: Whether the server lost entries it had acknowledged, and so may not vote until
            it has been a learner.
    """

    term: int = 0
    voted_for: str | None = None
    commit: int = 0
    regressed: bool = False


@frozen
class Snapshot:
    """The application's state after a prefix of the log, which it replaces.

    Attributes:
        index: Last index that it covers.
        term: Term of the entry there.
        configuration: The configuration in force there.
        configuration_index: Index of the entry with that configuration; at most `index`.
        data: The application's state.
    """

    index: int
    term: int
    configuration: Configuration
    configuration_index: int
    data: SnapshotData = field(repr=False)


@frozen(kw_only=True)
class Stored:
    """The state that is read from disk when a server starts; a new server has none.

    It sums up all durable `Persist`s: the last hard state, the last snapshot, and all entries,
    where those of a later `Persist` replace everything from their first index on. Entries up to the
    snapshot's index may be left out.

    Attributes:
        hard_state: Term, vote and commit index.
        snapshot: The last snapshot, or None.
        entries: The log behind the snapshot; it may begin earlier, and then overlaps it.
        applied: The last index that the application's own durable state includes; 0 if the
            application keeps its state in memory. If it is below the snapshot's index, the server
            begins with `SnapshotInstalled`. Later committed entries are delivered again.
    """

    hard_state: HardState = field(factory=HardState)
    snapshot: Snapshot | None = None
    entries: Entries = NO_ENTRIES
    applied: int = 0


#: The disk of a server that starts for the first time.
NOTHING_STORED = Stored()
