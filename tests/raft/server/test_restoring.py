"""Restarting a server from its stored state."""

from __future__ import annotations

import random

import pytest

from raft import (
    Config,
    Configuration,
    ConfigurationChanged,
    Entries,
    EntriesCommitted,
    Entry,
    EntryKind,
    HardState,
    LogRegression,
    Raft,
    Role,
    Snapshot,
    Stored,
    StoredInvalid,
)
from tests.raft.vocabulary import THREE, drain, entries, founding, of, voters

SNAPSHOT = Snapshot(5, 2, voters(*THREE), 1, b"state")


def start(
    *,
    snapshot: Snapshot | None = None,
    log: Entries | None = None,
    term: int = 9,
    commit: int = 0,
    applied: int = 0,
) -> Raft:
    stored = Stored(
        hard_state=HardState(term, None, commit),
        snapshot=snapshot,
        entries=log or Entries.of([]),
        applied=applied,
    )
    return Raft("a", Config(), rng=random.Random(1), now=0.0, stored=stored)


def test_a_new_server_has_nothing() -> None:
    server = Raft("a", Config(), rng=random.Random(1), now=0.0)

    assert (server.term, server.last_index, server.role) == (0, 0, Role.FOLLOWER)
    assert (server.configuration, server.configuration_index) == (Configuration(), 0)
    assert server.next_timeout() is None


def test_term_vote_and_log_survive_a_restart() -> None:
    stored = Stored(hard_state=HardState(4, "b", 2), entries=entries(1, 3))

    server = Raft("a", Config(), rng=random.Random(1), now=0.0, stored=stored)

    assert (server.term, server.voted_for, server.commit_index) == (4, "b", 2)
    assert server.entries(1, 2) == entries(1, 3)


def test_committed_entries_after_the_applied_index_are_delivered() -> None:
    server = start(log=entries(1, 1, 1, 1), commit=3, applied=1)

    [committed] = of(EntriesCommitted, drain(server))

    assert [entry.index for entry in committed.entries] == [2, 3]


def test_applied_entries_are_committed_regardless_of_the_hard_state() -> None:
    server = start(log=entries(1, 1, 1), commit=0, applied=2)

    assert (server.commit_index, server.applied_index) == (2, 2)
    assert drain(server) == []


def test_the_configuration_is_restored_as_of_the_applied_index() -> None:
    later = Entry(1, 3, b"", EntryKind.CONFIGURATION, voters("a"))
    log = Entries.of([founding(voters(*THREE)), *entries(1, first=2), later])

    server = start(log=log, commit=2, applied=2)
    assert (server.configuration, server.configuration_index) == (voters(*THREE), 1)
    server = start(log=log, commit=3, applied=3)
    assert (server.configuration, server.configuration_index) == (voters("a"), 3)
    server = start(log=log, commit=3, applied=2)
    assert (server.configuration, server.configuration_index) == (voters("a"), 3)
    assert of(ConfigurationChanged, drain(server)) != []


def test_the_configuration_of_a_snapshot_is_in_force() -> None:
    server = start(snapshot=SNAPSHOT, applied=5)

    assert (server.configuration, server.configuration_index) == (voters(*THREE), 1)
    assert (server.commit_index, server.applied_index, server.first_index) == (5, 5, 6)
    assert server.snapshot == SNAPSHOT


def test_an_applied_configuration_after_the_snapshot_is_in_force_instead() -> None:
    later = Entry(2, 6, b"", EntryKind.CONFIGURATION, voters("a"))

    server = start(snapshot=SNAPSHOT, log=Entries.of([later]), applied=6)

    assert (server.configuration, server.configuration_index) == (voters("a"), 6)


def test_a_snapshot_of_the_first_term_is_taken() -> None:
    first = Snapshot(1, 1, voters(*THREE), 1, b"")

    assert start(snapshot=first, applied=1).snapshot == first


def test_entries_follow_the_snapshot() -> None:
    server = start(snapshot=SNAPSHOT, log=entries(2, 3, first=6), commit=6)

    assert (server.term_at(5), server.term_at(6), server.last_index) == (2, 2, 7)
    assert [e.index for o in of(EntriesCommitted, drain(server)) for e in o.entries] == [6]


def test_entries_that_overlap_the_snapshot_serve_slow_followers() -> None:
    server = start(snapshot=SNAPSHOT, log=entries(1, 1, 2, 3, first=3))

    # The term before the first entry is not known: that entry serves as the base.
    assert (server.first_index, server.last_index) == (4, 6)
    assert [server.term_at(index) for index in (2, 3, 4, 5, 6)] == [None, 1, 1, 2, 3]
    drain(server)
    assert server.applied_index == 5


def test_entries_that_end_with_the_snapshot_serve_slow_followers_too() -> None:
    server = start(snapshot=SNAPSHOT, log=entries(1, 1, 2, first=3))

    assert (server.first_index, server.last_index) == (4, 5)


def test_an_empty_stored_log_may_start_at_any_index() -> None:
    nothing = Stored(entries=Entries(9, (), ()))

    server = Raft("a", Config(), rng=random.Random(1), now=0.0, stored=nothing)

    assert (server.first_index, server.last_index) == (1, 0)


def test_one_entry_that_the_snapshot_ends_with_is_enough_of_a_base() -> None:
    server = start(snapshot=SNAPSHOT, log=entries(2, first=5))

    assert (server.first_index, server.last_index, server.term_at(5)) == (6, 5, 2)


def test_entries_before_the_snapshot_are_dropped() -> None:
    server = start(snapshot=SNAPSHOT, log=entries(1, 1, first=2))

    assert (server.first_index, server.last_index) == (6, 5)


@pytest.mark.parametrize(
    ("log", "last"),
    [
        (entries(1, 1, 1, 1, 1), 5),
        (entries(1, 1, 1, 1, 1, 1), 5),
        (entries(1, 1, first=5), 5),
        (entries(1, 1, 1, 1, 1, 2, 3), 7),
    ],
)
def test_entries_that_a_snapshot_replaced_are_dropped(log: Entries, last: int) -> None:
    server = start(snapshot=SNAPSHOT, log=log)

    assert (server.first_index, server.last_index) == (6, last)


def test_a_gap_after_the_snapshot_is_refused() -> None:
    with pytest.raises(StoredInvalid, match="is missing"):
        start(snapshot=SNAPSHOT, log=entries(3, first=7))


def test_a_log_that_begins_late_without_a_snapshot_is_refused() -> None:
    with pytest.raises(StoredInvalid, match="is missing"):
        start(log=entries(3, first=2))


def test_entries_of_a_later_term_than_the_hard_states_are_refused() -> None:
    with pytest.raises(
        StoredInvalid, match="term 3, which is later than the stored current term 2"
    ):
        start(log=entries(3), term=2)


@pytest.mark.parametrize(("commit", "applied"), [(5, 0), (0, 5)])
def test_a_log_that_lost_its_tail_is_reported(commit: int, applied: int) -> None:
    server = start(log=entries(1, 1), commit=commit, applied=applied)

    assert of(LogRegression, drain(server)) == [LogRegression(2, 5)]
    assert server.status().regressed
    assert server.regressed
    assert server.commit_index == 2


def test_a_server_barred_from_voting_stays_barred_after_a_further_loss() -> None:
    stored = Stored(hard_state=HardState(1, None, 5, regressed=True), entries=entries(1, 1))

    server = Raft("a", Config(), rng=random.Random(1), now=0.0, stored=stored)

    assert of(LogRegression, drain(server)) == [LogRegression(2, 5)]
    assert server.status().regressed


def log(*runs: tuple[int, int]) -> Entries:
    """Return five entries whose terms are said to be these: first index and term of each run."""
    return Entries(runs[0][0], runs, (b"x",) * 5)


@pytest.mark.parametrize(
    ("stored", "reason"),
    [
        (Stored(hard_state=HardState(0, "b")), "a vote in term 0"),
        (Stored(hard_state=HardState(-1)), "term -1 and commit index 0 must be at least 0"),
        (Stored(hard_state=HardState(1, None, -1)), "commit index -1 must be at least 0"),
        (
            Stored(hard_state=HardState(5), entries=log((1, 5), (2, 3))),
            "term 3 at index 2 follows term 5",
        ),
        (
            Stored(hard_state=HardState(5), entries=log((1, 5), (2, 3), (4, 5))),
            "3 at index 2 follows",
        ),
        (Stored(hard_state=HardState(5), entries=log((1, 0))), "an entry of term 0"),
        (Stored(hard_state=HardState(5), entries=log((1, 2), (9, 3))), "do not match their index"),
        (Stored(hard_state=HardState(5), entries=Entries(1, (), (b"",))), "do not match the"),
        (
            Stored(hard_state=HardState(5), entries=Entries(1, ((2, 1),), (b"",) * 3)),
            "do not match",
        ),
        (
            Stored(hard_state=HardState(5), entries=log((1, 5), (2, 5))),
            "term 5 at index 2 follows term 5",
        ),
        (
            Stored(hard_state=HardState(5), entries=log((1, 4), (1, 5))),
            "term 5 at index 1 follows term 4",
        ),
        (
            Stored(hard_state=HardState(5), snapshot=SNAPSHOT, entries=log((6, 1))),
            "index 6 with term 1, which is earlier than the snapshot's term 2",
        ),
        (
            Stored(hard_state=HardState(1), snapshot=SNAPSHOT),
            "snapshot's term 2 is not between 1 and",
        ),
        (
            Stored(hard_state=HardState(5), snapshot=Snapshot(5, 2, voters("a"), 6, b"")),
            "configuration index 6 is not between 0 and the snapshot's index 5",
        ),
    ],
)
def test_an_impossible_stored_state_is_rejected(stored: Stored, reason: str) -> None:
    with pytest.raises(StoredInvalid, match=reason):
        Raft("a", Config(), rng=random.Random(1), now=0.0, stored=stored)
