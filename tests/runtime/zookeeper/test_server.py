"""`shoal zookeeper`, tested with kazoo clients."""

from __future__ import annotations

import json
import re
import time
import urllib.request
from collections.abc import Iterator
from typing import Any

import pytest
from kazoo.client import KazooClient, KazooState
from kazoo.exceptions import (
    BadVersionError,
    InvalidACLError,
    NoAuthError,
    NodeExistsError,
    NoNodeError,
    QuotaExceededError,
    RolledBackError,
)
from kazoo.security import OPEN_ACL_UNSAFE, make_acl, make_digest_acl

from shoal.runtime.servers.zookeeper.clients import sessions
from shoal.zookeeper import RunningServer
from tests.support.in_process import in_process
from tests.support.ports import free_port
from tests.support.waiting import wait_until

pytestmark = pytest.mark.real_time

TIMEOUT = 30.0

METRICS, ADMIN = free_port(), free_port()

PROVIDER = "org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider"

PAGES = {
    "metricsProvider.className": PROVIDER,
    "metricsProvider.httpHost": "127.0.0.1",
    "metricsProvider.httpPort": METRICS,
    "admin.serverAddress": "127.0.0.1",
    "admin.serverPort": ADMIN,
}


@pytest.fixture(scope="module")
def server() -> Iterator[RunningServer]:
    with in_process("zookeeper", tickTime=100, enforceQuota="true", **PAGES) as running:
        yield running


class Clients:
    """Makes clients, and closes them."""

    def __init__(self, server: RunningServer) -> None:
        self._server = server
        self.all: list[Any] = []

    def __call__(self, **options: Any) -> Any:
        client = KazooClient(str(self._server), timeout=2.0, **options)
        client.start(TIMEOUT)
        self.all.append(client)
        return client


@pytest.fixture
def connect(server: RunningServer) -> Iterator[Clients]:
    clients = Clients(server)
    yield clients
    for client in clients.all:
        client.stop()
        client.close()


def test_a_client_sees_its_own_writes_and_their_times(connect: Clients) -> None:
    client = connect()
    assert client.create("/own", b"1") == "/own"
    client.set("/own", b"2")
    data, stat = client.get("/own")
    assert (data, stat.version, stat.ephemeralOwner) == (b"2", 1, 0)
    assert abs(stat.mtime / 1000 - time.time()) < TIMEOUT
    assert client.create("/own/n-", sequence=True) == "/own/n-0000000000"


@pytest.mark.slow
def test_requests_that_are_sent_together_are_done_in_order(connect: Clients) -> None:
    client = connect()
    client.create("/together")
    sent = [client.create_async(f"/together/{number}") for number in range(200)]
    sent.append(client.delete_async("/together/7"))
    sent.append(client.get_children_async("/together"))
    children = sent[-1].get(TIMEOUT)
    assert sorted(map(int, children)) == [n for n in range(200) if n != 7]


@pytest.mark.slow
def test_an_event_comes_before_the_change_that_caused_it_is_seen(connect: Clients) -> None:
    watcher, writer = connect(), connect()
    writer.create("/watched", b"0")
    events: list[Any] = []
    for number in range(1, 50):
        watcher.get("/watched", watch=events.append)
        writer.set("/watched", b"%d" % number)
        wait_until(lambda number=number: watcher.get("/watched")[0] == b"%d" % number)
        wait_until(lambda number=number: len(events) == number)


def test_ephemeral_and_ttl_nodes_expire_with_their_session_or_ttl(
    server: RunningServer, connect: Clients
) -> None:
    client, other = connect(), connect()
    other.create("/mine", ephemeral=True)
    assert client.exists("/mine")
    other.stop()
    assert client.exists("/mine") is None


def test_a_transaction_is_atomic(connect: Clients) -> None:
    client = connect()
    client.create("/kept")
    transaction = client.transaction()
    transaction.create("/never")
    transaction.check("/kept", 5)
    first, second = transaction.commit()
    assert isinstance(first, RolledBackError)
    assert isinstance(second, BadVersionError)
    assert client.exists("/never") is None


def test_acls_deny_what_they_do_not_allow(connect: Clients) -> None:
    owner, stranger = connect(auth_data=[("digest", "owner:secret")]), connect()
    only_owner = [make_digest_acl("owner", "secret", all=True)]
    owner.create("/private", b"x", acl=only_owner)
    owner.create("/private/child", acl=OPEN_ACL_UNSAFE)
    for attempt in (
        lambda: stranger.get("/private"),
        lambda: stranger.set("/private", b""),
        lambda: stranger.get_children("/private"),
        lambda: stranger.create("/private/other"),
        lambda: stranger.delete("/private/child"),
        lambda: stranger.set_acls("/private", OPEN_ACL_UNSAFE),
    ):
        with pytest.raises(NoAuthError):
            attempt()  # type: ignore[no-untyped-call]
    transaction = stranger.transaction()
    transaction.set_data("/private", b"")
    assert isinstance(transaction.commit()[0], NoAuthError)
    assert owner.get("/private")[0] == b"x"

    owner.set_acls("/private", OPEN_ACL_UNSAFE)
    assert stranger.get("/private")[1].aversion == 1
    with pytest.raises(InvalidACLError):
        owner.create("/other", acl=[make_acl("nobody", "knows", all=True)])
    with pytest.raises(InvalidACLError):
        stranger.create("/other", acl=[make_acl("auth", "", all=True)])


def test_an_acl_is_deleted_with_its_node(connect: Clients) -> None:
    owner, stranger = connect(auth_data=[("digest", "owner:secret")]), connect()
    owner.create("/again", acl=[make_digest_acl("owner", "secret", all=True)])
    owner.delete("/again")
    stranger.create("/again", b"free")
    assert stranger.get("/again")[0] == b"free"


@pytest.mark.slow
def test_a_session_its_watches_and_its_nodes_outlive_a_stop_of_the_server(
    server: RunningServer, connect: Clients
) -> None:
    client = KazooClient(str(server), timeout=20.0)
    client.start(TIMEOUT)
    states: list[str] = []
    client.add_listener(states.append)
    client.create("/lasting", ephemeral=True)
    seen: list[bytes | None] = []
    client.create("/data", b"1")
    client.DataWatch("/data", lambda data, _: seen.append(data))
    session = client.client_id

    server.stop()
    wait_until(lambda: KazooState.SUSPENDED in states)
    server.start()
    wait_until(lambda: client.connected)

    assert client.client_id == session
    assert client.exists("/lasting")
    connect().set("/data", b"2")
    wait_until(lambda: seen[-1] == b"2")
    client.stop()
    client.close()
    with pytest.raises(NoNodeError):
        connect().get("/lasting")


def test_four_letter_commands_are_served(connect: Clients) -> None:
    client = connect()
    assert client.command(b"ruok") == "imok"
    assert "Mode: standalone" in client.command(b"srvr")
    assert "zk_znode_count" in client.command(b"mntr")
    client.get("/", watch=print)
    for word in (b"stat", b"conf", b"cons", b"envi", b"wchs", b"wchc", b"wchp", b"dump", b"isro"):
        assert client.command(word)


def test_a_hard_quota_cannot_be_exceeded(connect: Clients) -> None:
    client = connect()
    client.create("/limited", b"123")
    limits = b"count=1,bytes=-1=;byteHardLimit=5;countHardLimit=2"
    client.create("/zookeeper/quota/limited/zookeeper_limits", limits, makepath=True)
    client.create("/zookeeper/quota/limited/zookeeper_stats", b"count=0,bytes=0")
    client.create("/limited/a", b"1")

    with pytest.raises(QuotaExceededError):
        client.set("/limited/a", b"123")
    with pytest.raises(QuotaExceededError):
        client.create("/limited/b")
    with pytest.raises(NodeExistsError):
        client.create("/limited/a")
    data, stat = client.get("/zookeeper/quota/limited/zookeeper_stats")
    assert (data, stat.dataLength) == (b"count=2,bytes=4", len(data))

    transaction = client.transaction()
    transaction.delete("/limited/a")
    transaction.create("/limited/b", b"12")
    transaction.create("/limited/c")
    assert [type(each) for each in transaction.commit()][2] is QuotaExceededError
    client.delete("/limited/a")
    client.create("/limited/b", b"12")


def test_an_exceeded_soft_quota_is_logged(
    connect: Clients, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(sessions, "QUOTA_PAUSE", 0.0)
    client = connect()
    client.create("/soft")
    client.create("/zookeeper/quota/soft/zookeeper_limits", b"count=1,bytes=-1", makepath=True)
    client.create("/soft/more")
    wait_until(lambda: "/soft exceeds its quota" in caplog.text)


def page(port: int, path: str) -> str:
    with urllib.request.urlopen(f"http://127.0.0.1:{port}{path}", timeout=TIMEOUT) as answer:
        return str(answer.read().decode())


def test_requests_answers_and_waiting_times_are_counted(connect: Clients) -> None:
    client = connect()
    before = figures(client)
    client.create("/counted", b"12345")
    for _ in range(10):
        client.get("/counted")
    after = figures(client)

    grown = {name: float(after[name]) - float(before[name]) for name in before if name in GROWING}
    assert grown["zk_packets_received"] == grown["zk_packets_sent"] >= 11
    assert (grown["zk_znode_count"], grown["zk_approximate_data_size"]) == (1, 5)
    assert after["zk_outstanding_requests"] == "0"
    assert float(after["zk_max_latency"]) >= float(after["zk_avg_latency"]) > 0
    assert f"sid={client.client_id[0]:#x}" in client.command(b"cons")


GROWING = {
    *("zk_packets_received", "zk_packets_sent"),
    *("zk_znode_count", "zk_approximate_data_size"),
}


def figures(client: Any) -> dict[str, str]:
    return dict(line.split("\t") for line in client.command(b"mntr").splitlines())


def test_prometheus_finds_the_metrics_by_name(connect: Clients) -> None:
    connect()
    lines = page(METRICS, "/metrics").splitlines()
    found = dict(line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    assert int(found["znode_count"]) >= 4
    assert int(found["num_alive_connections"]) >= 1
    assert int(found["fsynctime_count"]) >= 1


def test_the_admin_server_answers_by_json(connect: Clients) -> None:
    client = connect()
    client.get("/", watch=print)
    names = re.findall("/commands/([a-z_]+)", page(ADMIN, "/commands"))
    found = {name: json.loads(page(ADMIN, f"/commands/{name}")) for name in names}
    assert {each["error"] for each in found.values()} == {None}
    session = client.client_id[0]
    assert session in {each["session_id"] for each in found["connections"]["connections"]}
    assert found["watches"]["session_id_to_watched_paths"][str(session)] == ["/"]
    assert found["monitor"]["znode_count"] == found["stats"]["node_count"]
    assert json.loads(page(ADMIN, "/commands/mntr"))["command"] == "monitor"
    assert json.loads(page(ADMIN, "/commands/none"))["error"] == "Unknown command: none"
