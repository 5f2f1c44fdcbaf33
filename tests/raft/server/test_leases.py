"""Lease reads: served immediately, and never while another server can be the leader."""

from __future__ import annotations

import pytest

from raft import (
    Config,
    ReadReady,
    ReadRefused,
    Role,
    TransferFinished,
)
from raft.messages import (
    AppendEntriesResponse,
    HeartbeatResponse,
    Message,
    RequestPreVoteResponse,
    RequestVoteResponse,
    TimeoutNow,
)
from tests.raft.vocabulary import THREE, Servers, drain, machine, of, persist_all

LEASES = Config(lease_reads=True, clock_drift_bound=0.25)


def led(*names: str, **options: object) -> Servers:
    servers = Servers(*(names or THREE), **options)  # type: ignore[arg-type]
    servers.advance(5.0)
    if servers.leaders() != ["a"]:
        servers["a" if not servers.leaders() else servers.leaders()[0]].transfer("a", servers.now)
        servers.deliver()
    servers.advance(0.5)
    assert servers.leaders() == ["a"]
    return servers


def test_a_lease_read_completes_immediately() -> None:
    servers = led(config=LEASES)
    log_id = servers["a"].propose(b"x", servers.now)
    servers.deliver()

    read = servers["a"].read(servers.now, lease=True)
    outputs = drain(servers["a"])

    assert outputs == [ReadReady(read, log_id.index)]


def test_leases_have_to_be_switched_on() -> None:
    with pytest.raises(ReadRefused, match="disabled"):
        machine("a").read(0.0, lease=True)


def test_a_lease_ends_before_anyone_else_can_lead() -> None:
    """etcd's rule lets a partitioned leader serve reads for up to another election timeout."""
    servers = led(config=LEASES)
    servers.isolate("a")
    confirmed = servers.now
    servers.advance(0.7)
    servers["a"].read(servers.now, lease=True)
    servers.pump()
    assert len(of(ReadReady, servers.events["a"])) == 1

    servers.now = confirmed + 0.8
    servers["a"].read(servers.now, lease=True)
    servers.deliver()

    assert len(of(ReadReady, servers.events["a"])) == 1


def test_a_lease_starts_when_the_heartbeat_that_a_quorum_acknowledged_was_sent() -> None:
    server = machine("a", config=LEASES)
    server.campaign(5.0)
    server.receive(RequestPreVoteResponse("a", "b", 2, True), 5.0)
    persist_all(server, 5.0)
    server.receive(RequestVoteResponse("a", "b", 2, True), 5.0)
    persist_all(server, 5.0)
    server.receive(AppendEntriesResponse("a", "b", 2, False, 2), 5.0)
    server.handle_timeout(5.1)
    persist_all(server, 5.1)

    server.receive(HeartbeatResponse("a", "b", 2, 1), 5.5)
    first = server.read(5.85, lease=True)
    second = server.read(5.95, lease=True)

    assert [ready.read for ready in of(ReadReady, drain(server))] == [first]
    assert first != second


def test_without_a_lease_a_read_falls_back_to_read_index() -> None:
    servers = led(config=LEASES)
    servers["a"].transfer("b", servers.now)
    read = servers["a"].read(servers.now, lease=True)
    servers.pump()
    assert of(ReadReady, servers.events["a"]) == []

    servers.deliver()

    assert read in {ready.read for ready in of(ReadReady, servers.events["a"])}


def test_there_is_no_lease_in_a_term_in_which_leadership_was_transferred() -> None:
    """The transferee bypasses leader stickiness, and its `TimeoutNow` may be delayed."""
    servers = led(config=LEASES)
    servers["a"].transfer("b", servers.now)
    late: list[Message] = []

    def keep(message: Message) -> bool:
        if isinstance(message, TimeoutNow):
            late.append(message)
        return not isinstance(message, TimeoutNow)

    servers.deliver(keep)
    servers.advance(2.0)
    assert servers.event("a", TransferFinished).to == "b"
    assert servers.leaders() == ["a"]
    servers.isolate("a")
    servers["b"].receive(late[0], servers.now)
    servers.deliver()
    assert servers["b"].role is Role.LEADER
    servers["b"].propose(b"new", servers.now)
    servers.deliver()

    servers["a"].read(servers.now, lease=True)
    servers.deliver()

    assert of(ReadReady, servers.events["a"]) == []


def test_a_followers_lease_read_falls_back_to_read_index() -> None:
    servers = led(config=LEASES)

    read = servers["b"].read(servers.now, lease=True)
    servers.deliver()

    assert [ready.read for ready in of(ReadReady, servers.events["b"])] == [read]


def test_a_lease_is_not_used_before_an_entry_of_the_term_is_committed() -> None:
    servers = Servers(*THREE, config=LEASES)
    servers.advance(2.0, deliver=False)
    servers.network.clear()
    servers["a"].campaign(servers.now)

    def keep(message: Message) -> bool:
        return not isinstance(message, AppendEntriesResponse)

    servers.deliver(keep)
    servers.now += 0.11
    servers["a"].handle_timeout(servers.now)
    servers.deliver(keep)

    servers["a"].read(servers.now, lease=True)

    assert servers["a"].commit_index == 1
    assert of(ReadReady, drain(servers["a"])) == []


def test_a_single_server_always_has_a_lease() -> None:
    servers = Servers("a", config=LEASES)
    servers.advance(1.0)
    servers.elect("a")
    servers.advance(10.0)

    read = servers["a"].read(servers.now, lease=True)

    assert [ready.read for ready in of(ReadReady, drain(servers["a"]))] == [read]


def test_lease_end_is_reported_only_by_a_leader_with_a_lease() -> None:
    servers = led(config=LEASES)
    servers.advance(0.2)
    end = servers["a"].lease_end

    assert end is not None
    assert servers.now < end <= servers.now + LEASES.lease_duration
    assert servers["b"].lease_end is None
    assert led()["a"].lease_end is None
    servers["a"].transfer("b", servers.now)
    assert servers["a"].lease_end is None
