"""Which proposals a leader accepts, and which it rejects."""

from __future__ import annotations

import pytest

from raft import (
    BacklogDrained,
    Config,
    Drop,
    NotLeader,
    ProposalDropped,
    RemoveMember,
)
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
)
from tests.raft.vocabulary import THREE, drain, led, of, sent


def test_proposals_end_up_everywhere_in_order() -> None:
    servers = led()

    first = servers["a"].propose(b"x", servers.now)
    more = servers["a"].propose_many([b"y", b"z"], servers.now)
    servers.deliver()

    assert (first.index, more[0].index, len(more)) == (3, 4, 2)
    assert servers.applied == {name: [(3, b"x"), (4, b"y"), (5, b"z")] for name in THREE}


def test_a_thousand_proposals_between_two_polls_are_one_message_for_each_follower() -> None:
    servers = led()
    for number in range(1000):
        servers["a"].propose(b"%d" % number, servers.now)

    messages = of(AppendEntries, sent(drain(servers["a"])))

    assert [(message.to, len(message.entries)) for message in messages] == [
        ("b", 1000),
        ("c", 1000),
    ]


def test_only_a_leader_takes_proposals() -> None:
    servers = led()

    with pytest.raises(NotLeader) as refused:
        servers["b"].propose(b"x", servers.now)

    assert refused.value.leader == "a"


def test_proposals_beyond_the_backlog_are_dropped_until_some_are_committed() -> None:
    servers = led(config=Config(uncommitted_size_max=10))
    servers["a"].propose(b"", servers.now)
    servers["a"].propose(bytes(20), servers.now)

    with pytest.raises(ProposalDropped) as refused:
        servers["a"].propose(b"x", servers.now)
    assert refused.value.reason is Drop.BACKLOG_FULL
    servers["a"].propose(b"", servers.now)

    for _ in range(2):
        servers.deliver()
        for size in (9, 1):
            servers["a"].propose(bytes(size), servers.now)


def test_proposals_without_bytes_fill_the_backlog_too() -> None:
    servers = led(config=Config(uncommitted_entries_max=3))
    servers["a"].propose_many([b""] * 2, servers.now)

    with pytest.raises(ProposalDropped) as refused:
        servers["a"].propose_many([b""] * 2, servers.now)
    assert refused.value.reason is Drop.BACKLOG_FULL
    servers["a"].propose(b"", servers.now)
    with pytest.raises(ProposalDropped):
        servers["a"].propose(b"", servers.now)

    assert servers["a"].last_index == 5


def test_a_proposal_of_any_size_is_accepted_when_the_backlog_is_empty() -> None:
    servers = led(config=Config(uncommitted_entries_max=3, uncommitted_size_max=3))

    servers["a"].propose_many([b"x"] * 10, servers.now)
    servers.deliver()

    assert len(servers.applied["c"]) == 10


def test_a_full_backlog_leaves_room_for_a_change() -> None:
    servers = led(config=Config(uncommitted_entries_max=3))
    servers["a"].propose_many([b""] * 4, servers.now)

    log_id = servers["a"].change([RemoveMember("c")], servers.now)
    servers.deliver()

    assert servers["a"].configuration_index == log_id.index


def test_a_leader_drops_proposals_when_its_disk_falls_behind() -> None:
    servers = led(config=Config(uncommitted_size_max=10))
    servers.slow.add("a")
    for _ in range(2):
        servers["a"].propose(bytes(5), servers.now)
        servers.deliver()
    assert servers["a"].commit_index == 4

    refusals = []
    for _ in range(2):
        with pytest.raises(ProposalDropped) as refused:
            servers["a"].propose(bytes(6), servers.now)
        refusals.append((servers["a"].applied_index, refused.value.reason))
        first, *_ = servers.waiting["a"]
        servers["a"].persisted(first.seq, servers.now)
        servers.pump("a")

    assert refusals == [(2, Drop.DISK_BEHIND), (3, Drop.DISK_BEHIND)]
    servers.sync("a")
    servers["a"].propose(bytes(6), servers.now)


@pytest.mark.parametrize(
    "config", [Config(uncommitted_size_max=3), Config(uncommitted_entries_max=3)]
)
def test_backlog_drained_is_reported_after_a_rejected_proposal(config: Config) -> None:
    servers = led(config=config)
    servers["a"].propose_many([b"x"] * 3, servers.now)
    servers.deliver()
    assert of(BacklogDrained, servers.events["a"]) == []
    servers["a"].propose_many([b"x"] * 3, servers.now)
    with pytest.raises(ProposalDropped):
        servers["a"].propose(b"x", servers.now)

    servers.deliver()
    servers["a"].propose(b"x", servers.now)
    servers.deliver()

    assert of(BacklogDrained, servers.events["a"]) == [BacklogDrained()]


@pytest.mark.parametrize(
    ("config", "payload"),
    [(Config(uncommitted_size_max=3), b"x"), (Config(uncommitted_entries_max=3), b"")],
)
def test_there_is_no_room_while_most_of_the_backlog_waits(config: Config, payload: bytes) -> None:
    servers = led(config=config)
    servers["a"].propose_many([payload] * 5, servers.now)
    servers.pump()
    with pytest.raises(ProposalDropped):
        servers["a"].propose(b"x", servers.now)

    servers["a"].receive(AppendEntriesResponse("a", "b", 2, False, 4), servers.now)
    servers.pump("a")

    assert servers["a"].applied_index == 4
    assert of(BacklogDrained, servers.events["a"]) == []
