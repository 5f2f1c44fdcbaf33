"""The leader's side: probes, windows, conflicts, snapshots when they are due, commit updates."""

from __future__ import annotations

import pytest
from attrs import evolve

from raft import Config, ProgressState, Raft, Role
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshot,
    InstallSnapshotResponse,
    Message,
    RequestVoteResponse,
)
from tests.raft.vocabulary import THREE, Servers, drain, machine, of, persist_all, sent

PLAIN = Config(pre_vote=False, check_quorum=False)


def leader(*, config: Config = PLAIN, answered: bool = True, **options: object) -> Raft:
    """Return the leader a of a, b and c, whose first entry b has acknowledged."""
    made = machine("a", config=config, **options)  # type: ignore[arg-type]
    made.campaign(0.0)
    persist_all(made)
    made.receive(RequestVoteResponse("a", "b", made.term, True), 0.0)
    persist_all(made)
    assert made.role is Role.LEADER
    if answered:
        accept(made, made.last_index)
        persist_all(made)
    return made


def accept(server: Raft, index: int, source: str = "b") -> None:
    server.receive(AppendEntriesResponse("a", source, server.term, False, index), 0.0)


def refuse(server: Raft, index: int, hint: int, hint_term: int = 1, source: str = "b") -> None:
    message = AppendEntriesResponse("a", source, server.term, True, index, hint, hint_term)
    server.receive(message, 0.0)


def to(name: str, server: Raft) -> list[Message]:
    """Return what a server sends to another."""
    return [message for message in sent(persist_all(server)) if message.to == name]


def batches(messages: list[Message]) -> list[tuple[int, int]]:
    """Return the first and last index of each message with or without entries."""
    return [(m.prev_index + 1, m.prev_index + len(m.entries)) for m in of(AppendEntries, messages)]


def state(server: Raft, name: str = "b") -> tuple[str, int, int]:
    """Return state, match and next of a follower."""
    [peer] = [peer for peer in server.status().peers if peer.id == name]
    return peer.state.value, peer.match, peer.next


# --- probing


def test_one_probe_at_a_time() -> None:
    server = leader(answered=False)
    assert state(server, "c") == ("probe", 0, 2)

    server.propose(b"x", 0.0)
    server.propose(b"y", 0.0)

    assert batches(to("c", server)) == []


def test_a_probes_answer_begins_replication() -> None:
    server = leader(answered=False)
    server.propose(b"x", 0.0)

    accept(server, 2)

    assert state(server) == ("replicate", 2, 3)
    assert batches(to("b", server)) == [(3, 3)]


def test_a_heartbeat_response_allows_the_next_probe() -> None:
    server = leader(answered=False)

    server.receive(HeartbeatResponse("a", "c", 2, 0), 0.0)

    assert batches(to("c", server)) == [(2, 2)]


def test_a_conflict_is_found_by_terms_not_one_by_one() -> None:
    server = leader(terms=[1, 1, 1, 4, 4, 4], term=4, answered=False)

    refuse(server, 7, 6, 3)
    assert batches(to("b", server)) == [(5, 8)]

    accept(server, 8)
    assert state(server) == ("replicate", 8, 9)


@pytest.mark.parametrize(
    ("hint", "hint_term", "first"), [(6, 0, 7), (3, 1, 4), (0, 0, 1), (2, 0, 3), (-5, 0, 1)]
)
def test_the_next_probe_follows_the_followers_hint(hint: int, hint_term: int, first: int) -> None:
    server = leader(terms=[1, 1, 1, 4, 4, 4], term=4, answered=False)

    refuse(server, 7, hint, hint_term)

    assert batches(to("b", server)) == [(first, 8)]


def test_an_old_rejection_changes_nothing() -> None:
    server = leader(terms=[1, 1, 1], answered=False)

    refuse(server, 2, 1)

    assert batches(to("b", server)) == []
    assert state(server) == ("probe", 0, 5)


def test_a_late_rejection_does_not_go_below_the_match_index() -> None:
    server = leader(terms=[1, 1, 1])
    assert state(server) == ("replicate", 5, 6)

    refuse(server, 4, 1)

    assert state(server) == ("replicate", 5, 6)


def test_an_old_acknowledgement_does_not_end_probing() -> None:
    server = leader()
    server.unreachable("b", 0.0)

    accept(server, 1)
    assert state(server) == ("probe", 2, 3)

    accept(server, 2)
    assert state(server) == ("replicate", 2, 3)


# --- replicating


def test_entries_follow_each_other_without_waiting() -> None:
    server = leader()
    found = []
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
        found += batches(to("b", server))

    assert found == [(3, 3), (4, 4), (5, 5)]


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        ({"append_entries_max": 2}, [(3, 4), (5, 6), (7, 7)]),
        ({"append_size_max": 1}, [(3, 3), (4, 4), (5, 5), (6, 6), (7, 7)]),
        ({"append_size_max": 25}, [(3, 4), (5, 6), (7, 7)]),
        ({"append_entries_max": 2, "inflight_messages_max": 2}, [(3, 4), (5, 6)]),
        ({"append_size_max": 20, "inflight_size_max": 40}, [(3, 4), (5, 6)]),
    ],
)
def test_message_size_and_messages_in_flight_are_limited(
    limits: dict[str, int], expected: list[tuple[int, int]]
) -> None:
    config = Config(pre_vote=False, check_quorum=False, **limits)  # type: ignore[arg-type]
    server = leader(config=config)

    server.propose_many([bytes(10)] * 5, 0.0)

    assert batches(to("b", server)) == expected


def full_window() -> Raft:
    """Return a leader whose window to b is full, with an entry that has no room."""
    config = Config(pre_vote=False, check_quorum=False, inflight_messages_max=2)
    server = leader(config=config)
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
        persist_all(server)
    assert state(server) == ("replicate", 2, 5)
    return server


def test_a_response_frees_a_slot_in_the_inflight_window() -> None:
    server = full_window()
    accept(server, 2)
    assert batches(to("b", server)) == []

    accept(server, 3)

    assert batches(to("b", server)) == [(5, 5)]


def test_a_full_window_lets_only_a_message_without_entries_through() -> None:
    server = full_window()

    for _ in range(2):
        server.receive(HeartbeatResponse("a", "b", 2, 0), 0.0)
        assert batches(to("b", server)) == [(5, 4)]


@pytest.mark.parametrize("compacted", [4, 5])
def test_a_full_window_after_a_compaction_ends_in_a_snapshot(compacted: int) -> None:
    """Nothing else could ever tell the follower what it lacks (etcd raft issue 31)."""
    config = Config(pre_vote=False, check_quorum=False, inflight_messages_max=1, trailing_entries=0)
    server = leader(config=config)
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
        persist_all(server)
        accept(server, server.last_index, "c")
    persist_all(server)
    server.compact(compacted, b"state", 0.0)
    persist_all(server)

    server.receive(HeartbeatResponse("a", "b", 2, 0), 0.0)

    assert [type(message) for message in to("b", server)] == [InstallSnapshot]


def test_an_empty_append_detects_lost_entries() -> None:
    server = leader()
    server.propose(b"lost", 0.0)
    drain(server)

    server.receive(HeartbeatResponse("a", "b", 2, 0), 0.0)
    assert batches(to("b", server)) == [(4, 3)]

    refuse(server, 3, 2, 2)
    assert batches(to("b", server)) == [(3, 3)]


@pytest.mark.parametrize("follower", ["b", "c"], ids=["replicate", "probe"])
def test_only_a_heartbeat_that_followed_the_data_causes_a_retry(follower: str) -> None:
    server = leader()
    server.propose(b"x", 0.0)
    for now in (0.15, 0.3):
        server.handle_timeout(now)
        first = of(Heartbeat, to(follower, server))[0].round - 1
    retries = []

    for number in (first, first + 1):
        server.receive(HeartbeatResponse("a", follower, 2, number), 0.3)
        retries.append(len(batches(to(follower, server))))
    server.handle_timeout(0.45)
    drain(server)
    server.receive(HeartbeatResponse("a", follower, 2, first + 2), 0.5)

    assert sum(retries) == 1
    assert len(batches(to(follower, server))) == 1


def test_an_unreachable_follower_is_probed_from_its_match_index() -> None:
    server = leader()
    server.propose(b"x", 0.0)
    drain(server)

    server.unreachable("b", 0.0)
    server.unreachable("x", 0.0)

    assert state(server) == ("probe", 2, 3)
    server.unreachable("b", 0.0)
    assert state(server) == ("probe", 2, 3)


def test_the_status_explains_why_a_follower_does_not_advance() -> None:
    server = full_window()
    assert (
        server.status().peers[0].waiting_for
        == "too many messages are in flight (Config.inflight_messages_max)"
    )
    assert server.status().peers[1].waiting_for == "the member has not yet responded to a probe"


def test_a_window_can_be_full_of_bytes() -> None:
    config = Config(pre_vote=False, check_quorum=False, append_size_max=10, inflight_size_max=10)
    server = leader(config=config)
    server.propose(bytes(10), 0.0)
    persist_all(server)

    assert (
        server.status().peers[0].waiting_for
        == "too many bytes are in flight (Config.inflight_size_max)"
    )
    server.handle_timeout(0.9)
    assert server.status().peers[0].silent_for == 0.9


@pytest.mark.parametrize(
    "answer",
    [
        HeartbeatResponse("a", "b", 2, 0),
        AppendEntriesResponse("a", "b", 2, False, 2),
        AppendEntriesResponse("a", "b", 2, True, 2),
        InstallSnapshotResponse("a", "b", 2, 2, 0),
    ],
)
def test_any_response_counts_as_contact_with_a_follower(answer: Message) -> None:
    server = leader()

    server.receive(answer, 0.7)

    assert [peer.silent_for for peer in server.status().peers] == [0.0, 0.7]


def test_a_silent_follower_is_reported_as_silent() -> None:
    server = leader()

    server.handle_timeout(1.5)

    assert (
        server.status().peers[0].waiting_for
        == "the member has not responded within the election timeout"
    )


def test_an_up_to_date_follower_waits_for_nothing() -> None:
    assert leader().status().peers[0].waiting_for == ""


# --- commit notifications


def test_a_follower_with_an_entry_is_notified_of_its_commit() -> None:
    server = leader()
    server.propose(b"x", 0.0)
    persist_all(server)

    accept(server, 3)

    assert to("b", server) == [Heartbeat("b", "a", 2, 3, 3)]


def test_a_heartbeat_commits_nothing_that_only_its_receiver_has() -> None:
    server = leader()
    server.propose(b"x", 0.0)
    drain(server)  # and our own disk writes it for long
    accept(server, 3)

    server.handle_timeout(1.0)

    [heartbeat] = [m for m in of(Heartbeat, sent(drain(server))) if m.to == "b"]
    assert (heartbeat.commit, heartbeat.match) == (2, 3)


def test_a_follower_learns_of_a_commit_once_it_has_the_entry() -> None:
    server = leader()
    accept(server, 2, "c")
    server.propose(b"x", 0.0)
    persist_all(server)
    accept(server, 3)
    persist_all(server)

    accept(server, 3, "c")

    assert to("c", server) == [Heartbeat("c", "a", 2, 3, 3)]


def test_commit_updates_travel_with_entries_if_there_are_any() -> None:
    server = leader()
    server.propose(b"x", 0.0)
    persist_all(server)

    accept(server, 3)
    server.propose(b"y", 0.0)
    messages = to("b", server)

    assert [type(message) for message in messages] == [AppendEntries]
    assert [message.commit for message in of(AppendEntries, messages)] == [3]


@pytest.mark.parametrize(("name", "lost"), [("b", False), ("b", True), ("c", True)])
def test_a_heartbeat_does_not_delay_other_due_messages(name: str, lost: bool) -> None:
    server = leader()
    server.propose(b"x", 0.0)
    if lost:
        drain(server)
        server.receive(HeartbeatResponse("a", name, 2, 0), 0.0)

    server.handle_timeout(1.0)

    assert [type(message) for message in to(name, server)] == [Heartbeat, AppendEntries]


def test_entries_of_an_earlier_leadership_are_not_sent_any_more() -> None:
    server = leader()
    server.propose(b"x", 0.0)

    server.receive(AppendEntries("a", "b", 9, 0, 0), 0.0)

    assert of(AppendEntries, sent(drain(server))) == []


# --- snapshots


def behind_the_log(**limits: object) -> Raft:
    """Return a leader that must send b a snapshot of index 4, with entries up to 5."""
    options = {"trailing_entries": 0, "snapshot_chunk_size": 2, "snapshot_chunks_max": 2}
    config = Config(pre_vote=False, check_quorum=False, **(options | limits))  # type: ignore[arg-type]
    server = leader(config=config, answered=False)
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
    persist_all(server)
    accept(server, 2, "c")
    persist_all(server)
    accept(server, 5, "c")
    persist_all(server)
    server.compact(4, b"state", 0.0)
    refuse(server, 1, 0, 0)
    return server


def chunks(messages: list[Message]) -> list[tuple[int, bytes]]:
    return [(message.offset, message.chunk) for message in of(InstallSnapshot, messages)]


def more(server: Raft, offset: int, *, refused: bool = False, index: int = 4) -> None:
    message = InstallSnapshotResponse("a", "b", server.term, index, offset, refused)
    server.receive(message, 0.0)


def test_a_follower_behind_the_logs_start_gets_the_snapshot() -> None:
    server = behind_the_log()

    [message] = of(InstallSnapshot, to("b", server))

    assert (message.index, message.index_term, message.size) == (4, 2, 5)
    assert message.configuration == server.configuration
    assert state(server) == ("snapshot", 0, 5)
    waiting = server.status().peers[0].waiting_for
    assert waiting == "the member has acknowledged 0 of 5 bytes of a snapshot"


def test_chunks_follow_each_other_as_they_are_acknowledged() -> None:
    server = behind_the_log()
    found = [chunks(to("b", server))]
    for offset in (2, 4):
        more(server, offset)
        found.append(chunks(to("b", server)))

    assert found == [[(0, b"st")], [(2, b"at"), (4, b"e")], []]


def test_an_installed_snapshot_is_followed_by_entries() -> None:
    server = behind_the_log()
    persist_all(server)

    accept(server, 4)

    assert state(server) == ("replicate", 4, 5)
    assert batches(to("b", server)) == [(5, 5)]


def test_a_follower_that_got_entries_from_elsewhere_needs_no_snapshot() -> None:
    """It may have caught up to our log's start below the snapshot's end (etcd raft pull 110)."""
    server = behind_the_log()
    persist_all(server)
    accept(server, 5)

    assert state(server) == ("replicate", 5, 6)


def test_a_follower_is_not_sent_entries_while_it_gets_a_snapshot() -> None:
    server = behind_the_log()
    persist_all(server)

    server.propose(b"new", 0.0)
    accept(server, 1)
    refuse(server, 4, 1)

    assert to("b", server) == []
    assert state(server) == ("snapshot", 1, 5)


@pytest.mark.parametrize(
    ("kept", "snapshots", "entries"), [(0, [6], []), (100, [], [(5, 6)])], ids=["none", "some"]
)
def test_entries_after_a_snapshot_in_flight_are_retained_up_to_a_limit(
    kept: int, snapshots: list[int], entries: list[tuple[int, int]]
) -> None:
    """Else steady writes have it followed by the next, and so on (hashicorp/raft issue 212)."""
    server = behind_the_log(trailing_size_max=kept)
    persist_all(server)
    accept(server, 5, "c")
    server.propose(b"new", 0.0)
    persist_all(server)
    accept(server, 6, "c")
    persist_all(server)
    server.compact(6, b"later", 0.0)

    accept(server, 4)

    messages = to("b", server)
    assert [message.index for message in of(InstallSnapshot, messages)] == snapshots
    assert batches(messages) == entries


def test_entries_after_a_snapshot_in_flight_are_retained_with_trailing_entries() -> None:
    server = behind_the_log(trailing_entries=1)
    persist_all(server)
    server.compact(5, b"at 5", 0.0)  # The follower's snapshot of 4 still has a next entry here.
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
    persist_all(server)
    accept(server, 8, "c")
    persist_all(server)

    server.compact(8, b"at 8", 0.0)

    assert server.first_index == 5


def test_nothing_is_kept_for_a_follower_that_has_caught_up_or_is_silent() -> None:
    server = behind_the_log()
    persist_all(server)
    accept(server, 4)
    for payload in (b"x", b"y", b"z"):
        server.propose(payload, 0.0)
    persist_all(server)
    accept(server, 8, "c")
    persist_all(server)

    server.compact(6, b"at 6", 0.0)
    assert server.first_index == 5
    accept(server, 8)
    server.compact(7, b"at 7", 0.0)
    assert server.first_index == 8
    server.compact(8, b"at 8", 0.0)
    assert server.first_index == 9


def test_nothing_is_kept_for_a_follower_that_fell_silent_with_its_snapshot() -> None:
    server = behind_the_log()
    persist_all(server)
    server.propose(b"x", 0.0)
    persist_all(server)
    accept(server, 6, "c")
    persist_all(server)

    server.compact(6, b"at 6", 1.0)

    assert server.first_index == 7


@pytest.mark.parametrize("how", ["refused", "failed"])
def test_a_snapshot_that_failed_is_tried_again_with_the_next_heartbeat(how: str) -> None:
    server = behind_the_log()
    persist_all(server)
    if how == "refused":
        more(server, 0, refused=True)
    else:
        server.snapshot_failed("b", 0.0)
        server.snapshot_failed("b", 0.0)
        server.snapshot_failed("c", 0.0)
        server.snapshot_failed("x", 0.0)
    assert state(server, "c") == ("replicate", 5, 6)
    server.propose(b"x", 0.0)
    assert state(server) == ("probe", 0, 1)
    assert to("b", server) == []

    server.receive(HeartbeatResponse("a", "b", 2, 0), 0.0)

    assert chunks(to("b", server)) == [(0, b"st")]


def test_an_answer_about_another_snapshot_is_ignored() -> None:
    server = behind_the_log()
    persist_all(server)

    more(server, 2, index=3)
    more(server, 99)
    server.receive(InstallSnapshotResponse("a", "c", 2, 4, 2), 0.0)
    server.receive(InstallSnapshotResponse("a", "x", 2, 4, 2), 0.0)

    assert to("b", server) == []


def test_a_chunk_that_was_lost_is_sent_again_after_a_while() -> None:
    server = behind_the_log()
    persist_all(server)

    server.receive(HeartbeatResponse("a", "b", 2, 0), 0.5)
    assert chunks(to("b", server)) == []
    server.receive(HeartbeatResponse("a", "b", 2, 0), 1.0)

    assert chunks(to("b", server)) == [(0, b"st")]


def test_a_silent_follower_gets_no_snapshot_until_it_responds() -> None:
    servers = Servers(*THREE, config=Config(trailing_entries=0))
    servers.elect("a")
    servers.isolate("b")
    for number in range(3):
        servers["a"].propose(b"%d" % number, servers.now)
        servers.deliver()
    servers.advance(3.0)
    servers["a"].compact(5, b"state", servers.now)
    servers.pump()
    servers.network.clear()
    servers["a"].unreachable("b", servers.now)
    servers["a"].propose(b"more", servers.now)
    assert of(InstallSnapshot, sent(drain(servers["a"]))) == []

    servers.heal()
    servers.advance(3.0)

    assert servers.applied["b"][0] == (5, b"state")


# --- lost logs


def test_entries_that_a_follower_lost_are_sent_again() -> None:
    server = leader(terms=[1, 1])
    message = AppendEntriesResponse("a", "b", server.term, True, 1, regressed=True)

    server.receive(message, 0.0)

    assert state(server) == ("probe", 1, 2)
    assert batches(to("b", server)) == [(2, 4)]


def test_a_leader_that_is_deposed_forgets_its_followers() -> None:
    server = leader()
    assert [peer.state for peer in server.status().peers] == [
        ProgressState.REPLICATE,
        ProgressState.PROBE,
    ]

    server.receive(Heartbeat("a", "b", 9), 0.0)

    assert server.status().peers == ()


def test_a_follower_whose_next_entry_is_the_last_compacted_one_gets_the_snapshot() -> None:
    config = evolve(PLAIN, trailing_entries=0, inflight_messages_max=1, append_entries_max=1)
    server = leader(config=config)
    server.propose_many([b"x", b"y"], 0.0)
    assert batches(to("b", server)) == [(3, 3)]
    accept(server, 4, "c")
    persist_all(server)
    server.compact(4, b"state", 0.0)
    persist_all(server)
    assert state(server) == ("replicate", 2, 4)

    accept(server, 3)

    assert [type(message) for message in to("b", server)] == [InstallSnapshot]
