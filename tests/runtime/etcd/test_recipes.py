"""The Lock and Election services allow one holder at a time."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from queue import Empty, SimpleQueue
from typing import Any

import grpc
import pytest

import shoal.etcd
from shoal.runtime.servers.etcd.messages import pb
from tests.runtime.etcd.client import Client

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def client() -> Iterator[Client]:
    with shoal.etcd.server() as server:
        yield Client(server)


def begun(work: Any) -> SimpleQueue[Any]:
    """Call a function in a thread; return where its result comes."""
    results: SimpleQueue[Any] = SimpleQueue()
    threading.Thread(target=lambda: results.put(work()), daemon=True).start()
    return results


@pytest.mark.slow
def test_a_lock_goes_to_the_next_in_line(client: Client) -> None:
    first = client("Lock/Lock", name=b"job")
    waiting = begun(lambda: client("Lock/Lock", name=b"job"))
    with pytest.raises(Empty):
        waiting.get(timeout=0.1)

    client("Lock/Unlock", key=first.key)

    second = waiting.get(timeout=10)
    assert second.key != first.key
    client("Lock/Unlock", key=second.key)


def test_a_lock_ends_with_its_lease(client: Client) -> None:
    lease = client("Lease/LeaseGrant", TTL=60).ID
    client("Lock/Lock", name=b"leased", lease=lease)
    waiting = begun(lambda: client("Lock/Lock", name=b"leased"))

    client("Lease/LeaseRevoke", ID=lease)

    assert waiting.get(timeout=10).key


@pytest.mark.slow
def test_a_cancelled_waiter_leaves_the_lock_queue(client: Client) -> None:
    first = client("Lock/Lock", name=b"left")
    call = client.channel.unary_unary("/v3lockpb.Lock/Lock")
    with pytest.raises(grpc.RpcError):
        call(pb.LockRequest(name=b"left").SerializeToString(), timeout=0.2)

    client("Lock/Unlock", key=first.key)

    assert client("Lock/Lock", name=b"left").key


def test_a_leader_is_observed_until_it_resigns(client: Client) -> None:
    leader = client("Election/Campaign", name=b"boss", value=b"me").leader
    assert client("Election/Leader", name=b"boss").kv.value == b"me"
    observe = client.channel.unary_stream(
        "/v3electionpb.Election/Observe",
        request_serializer=pb.LeaderRequest.SerializeToString,
        response_deserializer=pb.LeaderResponse.FromString,
    )
    seen = observe(pb.LeaderRequest(name=b"boss"), timeout=20)
    assert next(seen).kv.value == b"me"

    client("Election/Proclaim", leader=leader, value=b"still me")

    assert next(seen).kv.value == b"still me"
    client("Election/Resign", leader=leader)
    with pytest.raises(grpc.RpcError, match="election: no leader"):
        client("Election/Leader", name=b"boss")


@pytest.mark.slow
def test_an_observer_sees_every_value_and_a_second_campaign_proclaims() -> None:
    with shoal.etcd.server() as etcd:
        client = Client(etcd)
        lease = client("Lease/LeaseGrant", TTL=60).ID
        client("Election/Campaign", name=b"e", lease=lease, value=b"first")
        leader = client("Election/Campaign", name=b"e", lease=lease, value=b"second").leader
        observed = client.stream("Election/Observe", [pb.LeaderRequest(name=b"e")])
        assert next(observed).kv.value == b"second"
        proclaim = client.channel.unary_unary(client.path("Election/Proclaim"))
        values = {b"%d" % number for number in range(30)}
        requests = [pb.ProclaimRequest(leader=leader, value=value) for value in values]
        calls = [proclaim.future(request.SerializeToString()) for request in requests]

        assert {next(observed).kv.value for _ in calls} == values
