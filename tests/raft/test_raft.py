"""`Raft`'s inputs and queries: arguments, bootstrap, compaction, recovery, odd messages."""

from __future__ import annotations

import random
from typing import Any

import pytest

from raft import (
    AddLearner,
    AlreadyBootstrapped,
    CompactionRefused,
    Config,
    Configuration,
    ConfigurationChanged,
    EntriesCommitted,
    LogId,
    NotLeader,
    Persist,
    ProposalDropped,
    Raft,
    Role,
    Snapshot,
    SnapshotNeeded,
    Stored,
)
from raft.entries import TERM_MAX
from raft.messages import (
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    InstallSnapshotResponse,
    Message,
    ProposeResponse,
    ReadIndexResponse,
    RequestPreVoteResponse,
    RequestVote,
    RequestVoteResponse,
    TimeoutNow,
)
from tests.raft.vocabulary import (
    THREE,
    Servers,
    drain,
    machine,
    of,
    persist_all,
    sent,
    voters,
)


def new(name: str = "a", now: float = 0.0) -> Raft:
    return Raft(name, Config(), rng=random.Random(1), now=now)


# --- bootstrap


def test_a_cluster_is_bootstrapped_by_one_of_its_voters() -> None:
    servers = Servers(*THREE, configuration=voters("x", "y"))
    assert {server.configuration for server in servers.machines.values()} == {Configuration()}

    servers["a"].bootstrap(voters(*THREE), servers.now)
    servers.advance(5.0)

    assert {server.configuration for server in servers.machines.values()} == {voters(*THREE)}
    assert servers.leaders() == ["a"]


def test_all_voters_may_bootstrap_the_same_cluster() -> None:
    servers = Servers(*THREE, configuration=voters("x", "y"))
    for name in THREE:
        servers[name].bootstrap(voters(*THREE), servers.now)

    servers.advance(5.0)
    [leader] = servers.leaders()
    servers[leader].propose(b"x", servers.now)
    servers.deliver()

    assert [len(applied) for applied in servers.applied.values()] == [1, 1, 1]


def test_bootstrap_is_the_first_entry_of_the_log() -> None:
    server = new()

    server.bootstrap(voters("a"), 0.0)
    outputs = persist_all(server)

    [persist] = of(Persist, outputs)
    assert [(e.term, e.index, e.configuration) for e in persist.entries] == [(1, 1, voters("a"))]
    assert of(ConfigurationChanged, outputs) == [
        ConfigurationChanged(voters("a"), Configuration(), 1)
    ]


@pytest.mark.parametrize("stir", ["bootstrapped", "voted"])
def test_a_server_with_existing_state_cannot_bootstrap(stir: str) -> None:
    server = new()
    if stir == "voted":
        server.receive(RequestVote("a", "b", 1, 1, 1), 0.0)
    else:
        server.bootstrap(voters("a"), 0.0)

    with pytest.raises(AlreadyBootstrapped):
        server.bootstrap(voters("a"), 0.0)


# --- compaction


def applied_to(index: int, **limits: int) -> Raft:
    config = Config(**limits)  # type: ignore[arg-type]
    return machine("a", terms=[1] * (index - 1), commit=index, config=config)


def test_a_snapshot_replaces_the_log_after_it() -> None:
    server = applied_to(9, trailing_entries=3)

    server.compact(7, b"state", 0.0)
    [persist] = of(Persist, drain(server))

    assert persist.snapshot == Snapshot(7, 1, voters(*THREE), 1, b"state")
    assert server.snapshot is persist.snapshot
    assert list(persist.entries) == []
    assert (server.first_index, server.last_index) == (5, 9)
    server.check_invariants()


def test_fewer_entries_than_are_to_be_kept_are_all_kept() -> None:
    server = applied_to(9, trailing_entries=100)

    server.compact(7, b"state", 0.0)

    assert server.first_index == 1


def test_two_snapshots_may_have_the_same_configuration() -> None:
    server = applied_to(9, trailing_entries=0)
    server.compact(7, b"state", 0.0)

    server.compact(9, memoryview(b"later"), 0.0)

    assert server.snapshot is not None
    assert server.snapshot.configuration == voters(*THREE)
    assert server.snapshot.configuration_index == 1


def test_entries_that_poll_has_not_returned_cannot_be_compacted() -> None:
    server = machine("a", terms=[1, 1], config=Config(trailing_entries=0))
    server.receive(Heartbeat("a", "b", 1, 3, 3), 0.0)

    assert (server.commit_index, server.applied_index, server.status().applied_index) == (3, 1, 1)
    with pytest.raises(CompactionRefused, match="not yet applied"):
        server.compact(2, b"state", 0.0)
    drain(server)
    server.compact(3, b"state", 0.0)


def test_compaction_at_the_applied_index_keeps_the_entries_that_are_still_queued() -> None:
    config = Config(trailing_entries=0, committed_entries_max=2)
    server = machine("a", terms=[1, 1, 1, 1], config=config)
    server.receive(Heartbeat("a", "b", 1, 5, 5), 0.0)
    while not isinstance(server.poll(), EntriesCommitted):
        pass

    server.compact(server.applied_index, b"state", 0.0)

    outputs = drain(server)
    assert [persist.snapshot.index for persist in of(Persist, outputs)] == [3]
    assert [e.index for o in of(EntriesCommitted, outputs) for e in o.entries] == [4, 5]


def test_compaction_covers_only_delivered_entries_and_only_advances() -> None:
    server = applied_to(9)
    server.compact(7, b"state", 0.0)

    with pytest.raises(CompactionRefused, match="not yet applied"):
        server.compact(10, b"state", 0.0)
    with pytest.raises(CompactionRefused, match="already"):
        server.compact(7, b"state", 0.0)
    with pytest.raises(CompactionRefused, match="already"):
        new().compact(0, b"state", 0.0)


# --- recovery


def test_a_lost_quorum_can_be_overruled() -> None:
    servers = Servers(*THREE)
    servers.elect("a")
    servers["a"].propose(b"kept", servers.now)
    servers.isolate("a")
    servers["a"].propose(b"never committed", servers.now)
    servers.deliver()

    log_id = servers["a"].unsafe_force_configuration(voters("a"), servers.now)
    servers.pump()
    servers["a"].campaign(servers.now)
    servers.deliver()

    assert log_id == LogId(3, 5)
    assert servers.leaders() == ["a"]
    assert [payload for _, payload in servers.applied["a"]] == [b"kept", b"never committed"]
    assert servers["a"].configuration == voters("a")


def test_recovery_needs_a_configuration_that_lets_it_lead() -> None:
    with pytest.raises(ValueError, match="voter"):
        machine("a").unsafe_force_configuration(voters("b"), 0.0)


def test_a_server_counts_its_operations() -> None:
    servers = Servers(*THREE, config=Config(trailing_entries=0))
    servers.isolate("c")
    servers["a"].campaign(servers.now)
    servers.deliver()
    servers["a"].propose_many([b"x", b"y"], servers.now)
    servers["a"].read(servers.now)
    servers["c"].read(servers.now)
    servers.advance(30.0)
    servers["a"].compact(4, b"state", servers.now)
    servers.heal()
    servers.advance(5.0)

    led, followed = servers["a"].stats, servers["c"].stats
    assert (led.pre_votes, led.elections, led.elections_won, led.proposed) == (1, 1, 1, 2)
    assert (led.reads, led.reads_failed, led.snapshots_sent) == (1, 0, 1)
    assert (followed.reads, followed.reads_failed, followed.snapshots_installed) == (0, 1, 1)


# --- messages that can't be


@pytest.mark.parametrize(
    ("message", "reason"),
    [
        (Heartbeat("b", "c", 1), "not for us"),
        (Heartbeat("a", "a", 1), "from ourselves"),
        (Heartbeat("a", "b", 0), "no term"),
        (RequestVote("a", "b", -3, 1, 1), "no term"),
        (RequestVote("a", "b", TERM_MAX + 1, 1, 1), "term out of range"),
    ],
)
def test_impossible_messages_are_rejected(message: Message, reason: str) -> None:
    for server in (machine("a"), Raft("a", Config(), rng=random.Random(1), now=0.0)):
        before = server.term
        server.receive(message, 0.0)

        assert server.stats.rejected == {reason: 1}
        assert (server.term, server.leader, sent(persist_all(server))) == (before, None, [])


@pytest.mark.parametrize("kind", [Heartbeat, TimeoutNow])
def test_there_is_no_other_leader_in_a_leaders_term(kind: type) -> None:
    servers = Servers(*THREE)
    servers.elect("a")

    servers["a"].receive(kind("a", "b", 2), servers.now)

    assert servers["a"].stats.rejected == {"another leader in our term": 1}
    assert servers.leaders() == ["a"]


def test_a_server_records_its_last_contact_with_the_leader() -> None:
    server = machine("a")

    server.receive(Heartbeat("a", "b", 2), 3.5)
    server.handle_timeout(3.6)

    assert (server.leader, server._leader_heard_at) == ("b", 3.5)


def test_a_leader_that_may_not_replay_its_log_needs_a_snapshot_for_an_empty_member() -> None:
    servers = Servers("a", "b", configuration=voters("a"))
    servers.elect("a")
    leader = servers["a"]
    assert leader._may_replay

    leader._may_replay = False
    leader.change([AddLearner("b")], servers.now)
    servers.advance(1.0)

    assert SnapshotNeeded("b") in servers.events["a"]
    assert servers["b"].last_index == 0

    leader._may_replay = True
    servers.advance(1.0)

    assert servers["b"].last_index == leader.last_index


def test_messages_of_no_known_kind_are_rejected() -> None:
    class Strange(TimeoutNow):
        __slots__ = ()

    server = machine("a")

    server.receive(Strange("a", "b", 1), 0.0)

    assert server.stats.rejected == {"unknown kind": 1}


@pytest.mark.parametrize(
    "answer",
    [
        AppendEntriesResponse("a", "b", 1, False, 5),
        HeartbeatResponse("a", "b", 1, 5),
        InstallSnapshotResponse("a", "b", 1, 5, 5),
        RequestVoteResponse("a", "b", 1, True),
        RequestPreVoteResponse("a", "b", 1, True),
        ReadIndexResponse("a", "b", 1, 5, 5),
        ProposeResponse("a", "b", 1, 5, 1, 5),
    ],
)
def test_unsolicited_responses_change_nothing(answer: Message) -> None:
    server = machine("a")
    deadline = server.next_timeout()

    server.receive(answer, 0.0)

    assert drain(server) == []
    assert server.next_timeout() == deadline


def test_a_granted_pre_vote_does_not_advance_the_term() -> None:
    server = machine("a")

    server.receive(RequestPreVoteResponse("a", "b", 5, True), 0.0)
    assert server.term == 1
    server.receive(RequestPreVoteResponse("a", "b", 5, False), 0.0)
    assert server.status().term == 5


# --- arguments


@pytest.mark.parametrize(
    ("method", "arguments", "error"),
    [
        ("propose", ("text",), TypeError),
        ("propose_many", ([],), ValueError),
        ("propose_many", ([b"x", bytearray(b"y")],), TypeError),
        ("forward", ([],), ValueError),
        ("change", ([AddLearner("d"), "x"],), TypeError),
        ("transfer", ("",), ValueError),
        ("compact", ("1", b""), TypeError),
        ("compact", (True, b""), TypeError),
        ("compact", (1, "text"), TypeError),
        ("bootstrap", (Configuration(),), ValueError),
        ("bootstrap", ("a",), TypeError),
        ("unsafe_force_configuration", (Configuration(),), ValueError),
    ],
)
def test_wrong_arguments_are_refused(
    method: str, arguments: tuple[Any, ...], error: type[Exception]
) -> None:
    with pytest.raises(error):
        getattr(machine("a"), method)(*arguments, 0.0)


@pytest.mark.parametrize("now", [float("nan"), float("inf"), -float("inf"), 1e13])
def test_a_server_needs_a_valid_start_time(now: float) -> None:
    with pytest.raises(ValueError, match="now must be"):
        new(now=now)
    with pytest.raises(TypeError, match="now must be"):
        new(now="1")  # type: ignore[arg-type]


def test_no_time_is_beyond_the_range_of_deadlines() -> None:
    server = machine("a")
    server.receive(Heartbeat("a", "b", 2), 0.0)
    drain(server)
    with pytest.raises(ValueError, match="now must be"):
        server.persisted(1, float("inf"))
    server.persisted(1, 0.0)
    with pytest.raises(ValueError, match="now must be"):
        machine("a").handle_timeout(float("inf"))


def test_a_payload_beyond_the_limit_is_dropped() -> None:
    servers = Servers("a", config=Config(payload_size_max=3))
    servers.elect("a")

    with pytest.raises(ProposalDropped):
        servers["a"].propose(b"four", servers.now)
    with pytest.raises(ProposalDropped):
        servers["a"].propose_many([b"one", b"four"], servers.now)


def test_a_server_id_must_be_valid() -> None:
    with pytest.raises(ValueError, match="server ID"):
        new("")


# --- queries


def test_status_describes_the_server() -> None:
    server = machine("a", terms=[1, 1], commit=2)

    assert (server.id, server.config, server.voted_for) == ("a", Config(), None)
    assert (server.first_index, server.last_index, server.commit_index) == (1, 3, 2)
    assert (server.configuration_index, server.snapshot) == (1, None)
    assert len(server.entries(-5, 99)) == 3
    status = server.status()
    assert (status.durable_index, status.snapshot_index, status.peers) == (3, 0, ())


def test_a_leaders_status_describes_every_member() -> None:
    servers = Servers(
        "a", "b", "c", configuration=Configuration(voters=("a", "b"), learners=("c",))
    )
    servers.elect("a")

    peers = servers["a"].status().peers

    assert [(peer.id, peer.match, peer.is_learner) for peer in peers] == [
        ("b", 2, False),
        ("c", 2, True),
    ]


def test_a_large_batch_is_handed_out_in_parts() -> None:
    servers = Servers("a", config=Config(committed_entries_max=4))
    servers.elect("a")

    servers["a"].propose_many([b"x"] * 10, servers.now)
    servers.deliver()

    sizes = [len(event.entries) for event in of(EntriesCommitted, servers.events["a"])]
    assert sizes[-3:] == [4, 4, 2]


def test_peer_status_reports_are_harmless_on_a_follower() -> None:
    server = machine("a")

    server.unreachable("b", 0.0)
    server.snapshot_failed("b", 0.0)

    assert drain(server) == []


def test_a_follower_takes_no_commands() -> None:
    with pytest.raises(NotLeader):
        machine("a").propose(b"x", 0.0)


def test_a_server_joins_by_its_name() -> None:
    servers = Servers("a")
    servers.elect("a")
    servers["a"].propose(b"x", servers.now)
    servers.deliver()

    servers.start("b", Stored())
    servers["a"].change([AddLearner("b")], servers.now)
    servers.deliver()

    assert servers.applied["b"] == [(3, b"x")]
    assert servers["b"].role is Role.FOLLOWER
    servers.check()


def test_repr_of_outputs_shows_their_fields() -> None:
    servers = Servers("a", "b")
    servers.elect("a")
    servers["a"].propose(b"x", servers.now)

    shown = [repr(output) for output in drain(servers["a"])]

    assert shown[0].startswith("Persist(seq=3, hard_state=HardState(term=2, voted_for='a', ")
    assert shown[1].startswith("SendMessage(message=AppendEntries(to='b', source='a', term=2, ")
    assert sent([]) == []
