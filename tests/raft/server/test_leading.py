"""A leader's heartbeats, a single-server leader, and stepping down."""

from __future__ import annotations

import pytest

from raft import (
    AddLearner,
    AddVoter,
    Config,
    ReadReady,
    Stored,
)
from raft.messages import (
    AppendEntries,
    AppendEntriesResponse,
    Heartbeat,
    HeartbeatResponse,
    TimeoutNow,
)
from tests.raft.vocabulary import THREE, drain, led, of, sent, voters


def test_a_heartbeats_commit_index_is_capped_at_the_followers_match_index() -> None:
    servers = led()
    servers.isolate("c")
    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers.heal()
    servers.now += 0.1
    servers["a"].handle_timeout(servers.now)

    messages = of(Heartbeat, sent(drain(servers["a"])))

    assert {m.to: (m.commit, m.match) for m in messages} == {"b": (3, 3), "c": (2, 2)}


def test_responses_from_non_members_or_to_unknown_rounds_are_rejected() -> None:
    servers = led()

    servers["a"].receive(HeartbeatResponse("a", "x", 2, 1), servers.now)
    servers["a"].receive(HeartbeatResponse("a", "b", 2, 99), servers.now)
    servers["a"].receive(AppendEntriesResponse("a", "x", 2, False, 2), servers.now)
    servers["a"].receive(AppendEntriesResponse("a", "b", 2, False, 99), servers.now)

    assert servers["a"].stats.rejected == {
        "answer of a stranger": 2,
        "round never sent": 1,
        "index beyond the log": 1,
    }
    assert [peer.match for peer in servers["a"].status().peers] == [2, 2]
    servers["a"].read(servers.now)
    assert of(ReadReady, drain(servers["a"])) == []


def test_a_single_server_becomes_leader_and_commits() -> None:
    servers = led("a")

    log_id = servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers.advance(10.0)

    assert servers.applied["a"] == [(log_id.index, b"x")]
    assert servers.leaders() == ["a"]


def test_a_cluster_grows_from_one() -> None:
    servers = led("a")
    for name in ("b", "c"):
        servers.start(name, Stored())
        servers["a"].change([AddLearner(name)], servers.now)
        servers.deliver()
        servers["a"].change([AddVoter(name)], servers.now)
        servers.deliver()

    assert {server.configuration for server in servers.machines.values()} == {voters(*THREE)}


def test_a_resigning_leader_first_sends_its_successor_the_last_entry() -> None:
    servers = led()
    servers["a"].propose(b"x", servers.now)

    servers["a"].step_down(servers.now)

    [entries, request] = sent(drain(servers["a"]))
    assert isinstance(entries, AppendEntries)
    assert isinstance(request, TimeoutNow)
    assert entries.to == request.to
    assert entries.entries.last_index == request.index == 3


@pytest.mark.parametrize(("behind", "heir"), [("b", "c"), ("c", "b")])
def test_a_resigning_leader_chooses_the_follower_with_the_longest_log(
    behind: str, heir: str
) -> None:
    servers = led()
    servers.isolate(behind)
    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers["a"].unreachable(behind, servers.now)

    servers["a"].step_down(servers.now)

    assert [request.to for request in of(TimeoutNow, sent(drain(servers["a"])))] == [heir]


def test_a_resigning_leader_with_a_full_window_does_not_send_the_rest() -> None:
    servers = led(config=Config(inflight_messages_max=1, append_entries_max=1))
    for payload in (b"x", b"y", b"z"):
        servers["a"].propose(payload, servers.now)

    servers["a"].step_down(servers.now)
    servers.deliver()
    servers.advance(5.0)

    assert len(servers.leaders()) == 1
    assert servers["a"].applied_index == servers["b"].applied_index == servers["c"].applied_index
