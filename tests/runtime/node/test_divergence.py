"""A server whose replica differs from the majority's stops serving it, in every kind of server."""

from __future__ import annotations

import asyncio
import base64
import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import grpc
import pytest
from attrs import evolve
from kazoo.client import KazooClient

import shoal.consul.testing
import shoal.etcd
from shoal.runtime.node.state import replicated_store
from shoal.runtime.servers.zookeeper.serving import Server
from shoal.runtime.servers.zookeeper.settings import make_settings
from tests.runtime.etcd.client import Client
from tests.support.admin import cluster
from tests.support.divergence import corrupt
from tests.support.in_process import in_process
from tests.support.nodes import leads, play
from tests.support.ports import free_port
from tests.support.waiting import until, wait_until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture(autouse=True)
def _frequent_checks(monkeypatch):
    settings = evolve(replicated_store._SETTINGS, digest_interval=0.1)
    monkeypatch.setattr(replicated_store, "_SETTINGS", settings)


def enter_all(stack, contexts):
    """Start servers that wait for each other."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(stack.enter_context, contexts))


@pytest.mark.parametrize("position", [0, 2], ids=["leader", "follower"])
def test_a_diverged_node_reads_from_the_others_and_keeps_voting(tmp_path, caplog, position):
    async def run():
        async with AsyncExitStack() as stack:
            nodes = await cluster(stack, tmp_path, 3)
            odd = nodes.pop(position)
            await odd.put("account", b"100")
            await asyncio.to_thread(corrupt, odd._core.machine.store, "account")

            await until(lambda: odd._core.machine.store.machine.problem and not leads(odd))
            assert (await odd.get("account")).value == b"100"
            assert (await odd.get("account", stale=True)).value == b"100"
            assert "shoal_store_diverged 1" in odd.metrics()
            assert f"store has diverged on {odd.name}" in caplog.text

            await until(lambda: any(map(leads, nodes)))
            await next(each for each in nodes if not leads(each)).stop()
            await odd.put("account", b"100", ttl=600)

    play(run)


@pytest.mark.parametrize("flags", [{}, {"corrupt_check_time": "100ms"}])
def test_a_diverged_etcd_server_refuses_calls(flags):
    peers = [f"http://127.0.0.1:{free_port()}" for _ in range(3)]
    initial = ",".join(f"e{number}={url}" for number, url in enumerate(peers))
    contexts = [
        in_process(
            "etcd",
            name=f"e{number}",
            listen_peer_urls=url,
            initial_advertise_peer_urls=url,
            initial_cluster=initial,
            **flags,
        )
        for number, url in enumerate(peers)
    ]
    with ExitStack() as stack:
        healthy, _, odd = enter_all(stack, contexts)
        Client(healthy)("KV/Put", key=b"account", value=b"100")
        corrupt(odd.hosted.server.node.machine.store, "account")

        wait_until(lambda: Client(odd)("Maintenance/Status").errors)
        with pytest.raises(grpc.RpcError, match="differs from the majority's"):
            Client(odd)("KV/Range", key=b"account", serializable=True)
        with pytest.raises(HTTPError, match="503"):
            urlopen(f"{odd.url}/readyz")
        if flags:
            wait_until(lambda: Client(healthy)("Maintenance/Alarm").alarms)
            (alarm,) = Client(healthy)("Maintenance/Alarm").alarms
            assert alarm.memberID == Client(odd)("Maintenance/Status").header.member_id
            with pytest.raises(grpc.RpcError, match="corrupt cluster"):
                Client(healthy)("KV/Range", key=b"account")
        else:
            assert Client(healthy)("KV/Range", key=b"account").kvs[0].value == b"100"


def test_a_diverged_consul_server_reads_from_the_others():
    ports = [free_port() for _ in range(3)]
    options = {"join": tuple(f"127.0.0.1:{port}" for port in ports), "bootstrap_expect": 3}
    contexts = [
        shoal.consul.testing.server(node_name=f"s{port}", serf_lan_port=port, **options)
        for port in ports
    ]
    with ExitStack() as stack:
        *_, odd = enter_all(stack, contexts)
        urlopen(Request(f"{odd.url}/v1/kv/account", b"100", method="PUT")).close()
        store = odd.agent.node.machine.store
        corrupt(store, "account")

        wait_until(lambda: store.machine.problem)
        for mode in ("", "?stale", "?consistent"):
            with urlopen(f"{odd.url}/v1/kv/account{mode}") as response:
                assert base64.b64decode(json.load(response)[0]["Value"]) == b"100"


def test_a_diverged_zookeeper_server_disconnects_its_clients(tmp_path):
    keys = {f"server.{n}": f"127.0.0.1:{free_port()}:{free_port()}" for n in (1, 2, 3)}

    def server(number):
        directory = tmp_path / str(number)
        directory.mkdir()
        (directory / "myid").write_text(str(number))
        given = {"dataDir": str(directory), "clientPort": "0", "clientPortAddress": "127.0.0.1"}
        return Server(make_settings(given | keys), profile="local")

    def use(odd):
        client, states = KazooClient(f"127.0.0.1:{odd.address[1]}"), []
        client.start(60)
        client.add_listener(states.append)
        client.create("/account", b"100")
        corrupt(odd.node.machine.store, "/account")
        wait_until(lambda: states)
        client.stop()
        client.close()
        return states[0]

    async def run():
        async with server(1) as first, server(2), server(3) as odd:
            await odd.ready()
            assert await asyncio.to_thread(use, odd) == "SUSPENDED"
            assert not odd.sessions.accepts_handshakes
            assert first.node.problem == ""

    asyncio.run(run())
