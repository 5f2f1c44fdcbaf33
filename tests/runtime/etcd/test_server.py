"""A running server, tested with a `grpcio` client."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from queue import SimpleQueue
from typing import Any

import grpc
import pytest

import shoal.etcd
from shoal.runtime.servers.etcd.messages import pb
from tests.runtime.etcd.client import Client

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def etcd() -> Iterator[shoal.etcd.RunningServer]:
    with shoal.etcd.server() as server:
        yield server


@pytest.fixture
def client(etcd: shoal.etcd.RunningServer) -> Iterator[Client]:
    client = Client(etcd)
    yield client
    client.channel.close()


class Asking:
    """The requests of a stream: those that a test puts in, until it ends them."""

    def __init__(self, *requests: Any) -> None:
        self._queue: SimpleQueue[Any] = SimpleQueue()
        for request in requests:
            self.put(request)

    def put(self, request: Any) -> None:
        self._queue.put(request)

    def __iter__(self) -> Iterator[Any]:
        return iter(self._queue.get, None)


def create(key: bytes, **fields: Any) -> Any:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key, **fields))


def test_default_and_serializable_reads_see_a_write(client: Client) -> None:
    put = client("KV/Put", key=b"read/a", value=b"1")

    found = client("KV/Range", key=b"read/a")
    from_copy = client("KV/Range", key=b"read/a", serializable=True)

    assert [(kv.key, kv.value) for kv in found.kvs] == [(b"read/a", b"1")]
    assert found.header.revision == put.header.revision == from_copy.kvs[0].mod_revision
    assert found.header.cluster_id
    assert found.header.member_id


def test_an_error_has_etcds_code_and_message(client: Client) -> None:
    with pytest.raises(grpc.RpcError) as refused:
        client("KV/Put", key=b"")

    assert refused.value.code() is grpc.StatusCode.INVALID_ARGUMENT
    assert refused.value.details() == "etcdserver: key is not provided"


def test_a_watch_reports_changes_from_a_revision_on(client: Client) -> None:
    first = client("KV/Put", key=b"watched", value=b"1").header.revision
    asking = Asking(create(b"watched", start_revision=first))
    responses = client.stream("Watch/Watch", asking)
    assert next(responses).created
    assert [each.kv.value for each in next(responses).events] == [b"1"]

    client("KV/Put", key=b"watched", value=b"2")

    assert [each.kv.value for each in next(responses).events] == [b"2"]
    asking.put(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=0)))
    assert next(responses).canceled
    asking.put(create(b"watched"))  # continues after the client's last request
    asking.put(None)
    assert next(responses).created
    responses.cancel()


@pytest.mark.slow
def test_thousands_of_watches_may_be_requested_concurrently(client: Client) -> None:
    asking = Asking(*[create(b"idle/%d" % number) for number in range(3000)])
    responses = client.stream("Watch/Watch", asking)

    assert all(next(responses).created for _ in range(3000))
    responses.cancel()


def test_a_large_response_comes_in_fragments_if_the_client_takes_them(client: Client) -> None:
    first = client("KV/Put", key=b"large/0", value=b"." * 1_000_000).header.revision
    for number in (1, 2):
        client("KV/Put", key=b"large/%d" % number, value=b"." * 1_000_000)
    asking = Asking(create(b"large/", range_end=b"large0", start_revision=first, fragment=True))
    responses = client.stream("Watch/Watch", asking)

    found = [next(responses) for _ in range(3)]

    assert [(each.fragment, len(each.events)) for each in found] == [
        (False, 0),
        (True, 2),
        (False, 1),
    ]
    responses.cancel()


def test_a_lease_lasts_as_long_as_it_is_kept_alive(client: Client) -> None:
    lease = client("Lease/LeaseGrant", TTL=60).ID
    client("KV/Put", key=b"leased", lease=lease)
    asking = Asking(pb.LeaseKeepAliveRequest(ID=lease))

    kept = next(client.stream("Lease/LeaseKeepAlive", asking))
    asking.put(None)

    assert (lease, 60) == (kept.ID, kept.TTL)
    assert lease in [each.ID for each in client("Lease/LeaseLeases").leases]
    assert client("Lease/LeaseTimeToLive", ID=lease, keys=True).keys == [b"leased"]
    client("Lease/LeaseRevoke", ID=lease)
    assert client("KV/Range", key=b"leased").count == 0


def test_an_unknown_method_is_refused(client: Client) -> None:
    call = client.channel.unary_unary("/etcdserverpb.KV/Guess")

    with pytest.raises(grpc.RpcError) as refused:
        call(b"", timeout=5)

    assert refused.value.code() is grpc.StatusCode.UNIMPLEMENTED


def test_grpcs_own_health_check_is_answered(client: Client) -> None:
    assert client.channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=5) == b"\x08\x01"


def test_a_message_beyond_the_limit_is_refused(client: Client) -> None:
    with pytest.raises(grpc.RpcError) as refused:
        client("KV/Put", key=b"a", value=b"." * 3_000_000)

    assert refused.value.code() is grpc.StatusCode.RESOURCE_EXHAUSTED


def test_a_server_keeps_its_data_and_its_port_through_a_stop() -> None:
    with shoal.etcd.server() as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a", value=b"1")

        etcd.stop()
        with pytest.raises(grpc.RpcError):
            client("KV/Range", key=b"a")
        etcd.start()

        client = Client(etcd, waits=True)
        assert client("KV/Range", key=b"a").kvs[0].value == b"1"


@pytest.mark.slow
def test_a_partition_delays_responses_until_it_is_healed() -> None:
    with shoal.etcd.server() as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a", value=b"1")
        answers: SimpleQueue[Any] = SimpleQueue()

        etcd.cut()
        asking = threading.Thread(target=lambda: answers.put(client("KV/Range", key=b"a")))
        asking.start()
        asking.join(0.1)
        assert answers.empty()
        etcd.heal()

        assert answers.get(timeout=5).kvs[0].value == b"1"


def test_a_wrong_flag_is_named() -> None:
    with pytest.raises(ValueError, match="election-timeout"), shoal.etcd.server(election_timeout=0):
        pass
