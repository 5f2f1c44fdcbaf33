"""Validates the state that was read from disk, and builds a server's in-memory state from it."""

from __future__ import annotations

from itertools import pairwise

from raft.entries import Entries
from raft.errors import StoredInvalid
from raft.outputs import LogRegression
from raft.server.core import Core
from raft.server.log import Log
from raft.stored import HardState, Snapshot, Stored


def restore(core: Core, stored: Stored) -> LogRegression | None:
    """Initialize a server from its durable state, or raise `StoredInvalid`.

    Return `LogRegression` if the log ends before the stored commit or applied index.
    """
    state, snapshot = stored.hard_state, stored.snapshot
    _check_hard_state(state)
    _check_terms(stored.entries)
    if snapshot is not None:
        _check_snapshot(snapshot, state.term)
    core.term, core.voted_for, core.regressed = state.term, state.voted_for, state.regressed
    if snapshot is not None and snapshot.file is not None and not stored.streaming:
        raise StoredInvalid(
            f"the snapshot is streamed, in the file {snapshot.file.name}: open the storage with"
            " raft.wal.StreamingStorage"
        )
    core.snapshot, core.streaming = snapshot, stored.streaming
    _restore_log(core, stored.entries, snapshot)
    if core.log.last_term > core.term:
        raise StoredInvalid(
            f"the stored log has an entry of term {core.log.last_term}, which is later than the "
            f"stored current term {core.term}"
        )
    covered = snapshot.index if snapshot is not None else 0
    last = core.log.last_index
    core.log.compact(core.log.trailing_base(covered, covered, core.config.trailing_bytes))
    core.applied = min(max(stored.applied, covered), last)
    core.commit = min(max(state.commit, core.applied), last)
    index, configuration = core.configuration_at(core.applied)
    core.configure(index, configuration)
    core.cluster_id = _committed_cluster_id(core)
    expected = max(state.commit, stored.applied)
    return LogRegression(last, expected) if expected > last else None


def _committed_cluster_id(core: Core) -> str:
    """Return the cluster ID from the committed configurations; "" if none of them has an ID.

    Checking only the latest configuration is not enough. That configuration may lack the ID if it
    was replicated by a server that does not support cluster IDs.
    """
    found = [value for _, value in core.log.marks(core.log.first_index, core.commit)]
    found.append(None if core.snapshot is None else core.snapshot.configuration)
    ids = [value.cluster_id for value in found if value is not None and value.cluster_id]
    return ids[0] if ids else ""


def _check_hard_state(state: HardState) -> None:
    if min(state.term, state.commit) < 0:
        raise StoredInvalid(
            f"the stored term {state.term} and commit index {state.commit} must be at least 0"
        )
    if state.term == 0 and state.voted_for is not None:
        raise StoredInvalid("the stored state has a vote in term 0, but the first term is 1")


def _check_terms(entries: Entries) -> None:
    runs = entries.runs
    if not entries.payloads:
        return
    if not runs or runs[0][0] != entries.first_index or runs[-1][0] > entries.last_index:
        raise StoredInvalid("the terms of the stored entries do not match their index range")
    if runs[0][1] < 1:
        raise StoredInvalid(
            f"the stored log has an entry of term {runs[0][1]}, but the first term is 1"
        )
    for (index, term), (next_index, next_term) in pairwise(runs):
        if next_term <= term or next_index <= index:
            raise StoredInvalid(
                f"the stored log's terms are out of order: term {next_term} at index {next_index} "
                f"follows term {term}"
            )


def _check_snapshot(snapshot: Snapshot, term: int) -> None:
    if not 1 <= snapshot.term <= term:
        raise StoredInvalid(
            f"the stored snapshot's term {snapshot.term} is not between 1 and the stored current "
            f"term {term}"
        )
    if not 0 <= snapshot.configuration_index <= snapshot.index:
        raise StoredInvalid(
            f"the stored snapshot's configuration index {snapshot.configuration_index} is not "
            f"between 0 and the snapshot's index {snapshot.index}"
        )


def _restore_log(core: Core, entries: Entries, snapshot: Snapshot | None) -> None:
    """Build `core.log` from the stored entries, which follow or overlap the stored snapshot."""
    covered, term = (snapshot.index, snapshot.term) if snapshot is not None else (0, 0)
    first, last = entries.first_index, entries.last_index
    if entries and first > covered + 1:
        raise StoredInvalid(
            f"the stored log begins at index {first}, so entry {covered + 1} is missing"
        )
    if first <= covered <= last and entries.term_at(covered) == term:
        # The term before the first entry is unknown, so the first entry serves as the base.
        covered, term = first, entries.term_at(first)
    core.log = Log(covered, term)
    if not entries or last <= covered:
        return
    following = entries.between(covered + 1, last)
    next_term = following.runs[0][1]
    if next_term >= term:
        core.log.extend(following)
    elif first > covered:
        raise StoredInvalid(
            f"the stored log begins at index {first} with term {next_term}, which is earlier than "
            f"the snapshot's term {term}"
        )
    # Otherwise a leader's snapshot replaced the log, and the old entries after it are invalid too.
