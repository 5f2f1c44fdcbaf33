"""One end-to-end test of each product, over real sockets; these are in the default suite."""

import asyncio

import consul
import etcd3gw
import pytest
from kazoo.client import KazooClient

import shoal
import shoal.etcd
import shoal.zookeeper

pytestmark = [pytest.mark.smoke, pytest.mark.real_time, pytest.mark.slow]

LOCAL = {"bind": "127.0.0.1:0", "profile": "local"}


def test_a_node_keeps_a_write_made_under_a_lock_across_a_restart(tmp_path):
    with shoal.sync.Node("n1", directory=tmp_path, **LOCAL) as node, node.lock("writer"):
        node.put("colour", b"blue")

    with shoal.sync.Node("n1", directory=tmp_path, **LOCAL) as node:
        assert node.get("colour").value == b"blue"


def test_a_member_receives_the_event_of_another_member():
    async def received():
        async with asyncio.timeout(60), shoal.Member("a", **LOCAL) as a:
            host, port = a.address
            async with shoal.Member("b", join=[f"{host}:{port}"], **LOCAL) as b:
                await a.wait_for(2)
                events = b.events()
                await a.fire("deploy", b"v2")
                async for event in events:
                    if isinstance(event, shoal.UserEventReceived):
                        return event.name, event.payload
        return None

    assert asyncio.run(received()) == ("deploy", b"v2")


def test_the_consul_server_serves_py_consul():
    pytest.importorskip("re2")  # which does not build on free-threaded Python
    from shoal.consul import testing  # noqa: PLC0415

    with testing.server() as server:
        client = consul.Consul(port=server.port)
        client.kv.put("colour", "blue")

        assert client.kv.get("colour")[1]["Value"] == b"blue"


def test_the_etcd_server_serves_etcd3gw():
    with shoal.etcd.server() as server:
        client = etcd3gw.client(server.host, server.port)
        with client.session:
            client.put("colour", "blue")

            assert client.get("colour") == [b"blue"]


def test_the_zookeeper_server_serves_kazoo():
    with shoal.zookeeper.server() as server:
        client = KazooClient(str(server))
        client.start(60)
        try:
            client.create("/colour", b"blue")

            assert client.get("/colour")[0] == b"blue"
        finally:
            client.stop()
            client.close()
