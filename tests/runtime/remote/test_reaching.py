"""A `shoal://` client reaches the cluster through names, forwarded ports and dead addresses."""

import asyncio
import socket
from contextlib import AsyncExitStack, suppress

import pytest

import shoal
from serfevents.status import Status
from shoal.runtime.node.server import gateway
from shoal.runtime.node.wire.messages import (
    Hello,
    RequestKind,
    encode_hello,
    encode_reply,
    encode_request,
)
from shoal.runtime.node.wire.responses import Done
from shoal.runtime.node.wire.tunnel import ACCEPTED, PREFIX, encode_tunnel_request
from shoal.runtime.remote import gateways
from tests.support.forwarding import forwarded

pytestmark = pytest.mark.slow

KEY = b"k" * 16
HELLO = encode_hello(Hello("client", "test"))


def run(story):
    asyncio.run(asyncio.wait_for(story(), 120))


def server(name, folder, **options):
    return shoal.Node(name, directory=folder / name, **{"bind": "127.0.0.1:0", **options})


@pytest.mark.parametrize("first", ["hung", "refusing", "starting"])
def test_a_name_works_while_its_first_address_does_not(tmp_path, monkeypatch, first):
    resolve = socket.getaddrinfo

    def getaddrinfo(host, *more, **named):
        hosts = ("127.0.0.2", "127.0.0.1") if host == "shoal.test" else (host,)
        return [found for each in hosts for found in resolve(each, *more, **named)]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)

    async def story():
        async with AsyncExitStack() as stack:
            node = await stack.enter_async_context(server("n1", tmp_path))
            entry, port = await node.put("key", b"value"), node.address[1]
            if first == "hung":
                stack.enter_context(socket.create_server(("127.0.0.2", port)))
            elif first == "starting":
                alone = server("n2", tmp_path, bind=f"127.0.0.2:{port}", expect=3)
                await stack.enter_async_context(alone)
            async with shoal.connect(f"shoal://shoal.test:{port}") as store:
                assert await store.get("key") == entry

    run(story)


@pytest.mark.parametrize("key", [None, KEY])
def test_one_forwarded_port_of_a_follower_is_enough(tmp_path, monkeypatch, key):
    async def unreachable(*_):
        raise ConnectionRefusedError

    monkeypatch.setattr(gateways.Gateways, "_reach", unreachable)

    async def story():
        async with (
            server("n1", tmp_path, key=key) as leader,
            server("n2", tmp_path, key=key, join=[leader.address]) as follower,
            forwarded(follower.address) as place,
            shoal.connect(f"shoal://{place}", key=key) as store,
        ):
            entry = await store.put("key", b"." * 400_000)
            assert await store.get("key") == await leader.get("key") == entry

    run(story)


def test_another_cluster_at_the_advertised_address_gets_no_request(tmp_path):
    async def story():
        async with server("near", tmp_path, bind="127.0.0.2:0") as near:
            await near.put("ready", b"")
            (known,) = near.machine.servers.values()
            same = {"advertise": "{}:{}".format(*near.address)}
            async with (
                server("far", tmp_path, advertise_store_port=known.server.port, **same) as far,
                shoal.connect("shoal://{}:{}".format(*far._core._driver.address)) as store,
            ):
                await store._backend.run(store._backend._discover([near.address]))
                entry = await store.put("key", b"value")
                assert (await far.get("key"), await near.get("key")) == (entry, None)

    run(story)


def test_a_gateway_refuses_bad_requests_and_evicts_its_oldest_tunnel(tmp_path, monkeypatch):
    monkeypatch.setattr(gateway, "TUNNELS_MAX", 1)
    monkeypatch.setattr("shoal.runtime.node.server.inbound.HANDSHAKE_TIMEOUT", 600)

    async def story():
        async with server("n1", tmp_path) as node, AsyncExitStack() as stack:

            async def send(data):
                reader, writer = await asyncio.open_connection(*node.address)
                stack.callback(writer.close)
                writer.write(data)
                return reader

            async def rest(reader):
                with suppress(ConnectionResetError):
                    return await reader.read()
                return b""

            for bad in (encode_tunnel_request("127.0.0.1:1"), b"S" * 40, PREFIX + b"\x01\xff"):
                assert await rest(await send(bad)) == b""
            request = encode_tunnel_request(*node.machine.servers)
            old = await send(request)
            assert await old.read(1) == ACCEPTED
            assert await (await send(request)).read(1) == ACCEPTED
            assert await rest(old) == b""

    run(story)


def test_a_write_that_no_server_accepted_is_known_to_be_unsent(tmp_path):
    async def story():
        async with (
            server("n1", tmp_path) as node,
            shoal.connect("shoal://{}:{}".format(*node.address)) as store,
        ):
            await store.put("key", b"1")
            await node.close()
            store._backend._connection.timeout = 0.3
            with pytest.raises(shoal.NoAnswer):  # by now, the client has seen the connection close
                await store.get("key")
            with pytest.raises(shoal.NoAnswer, match="can't be reached"):
                await store.put("key", b"2")

    run(story)


async def request_tunnel(stack, node, data):
    reader, writer = await asyncio.open_connection(*node.address)
    stack.callback(writer.close)
    writer.write(data)
    with suppress(ConnectionResetError):
        return await reader.read(1), reader, writer
    return b"", reader, writer


@pytest.mark.parametrize("change", ["failed", "left", "not in the configuration"])
def test_a_tunnel_leads_only_to_a_live_server_of_the_cluster(tmp_path, change):
    async def story():
        async with server("n1", tmp_path) as node, AsyncExitStack() as stack:
            other = await stack.enter_async_context(server("n2", tmp_path, join=[node.address]))
            await other.put("ready", b"")
            await other.get("ready")
            id_ = other.machine.store.raft.id
            assert (await request_tunnel(stack, node, encode_tunnel_request(id_)))[0] == ACCEPTED

            servers = node.machine.servers
            if change == "not in the configuration":
                servers["n3.0"], id_ = servers[id_], "n3.0"
            else:
                servers[id_] = servers[id_]._replace(status=Status[change.upper()])
            assert node._core._driver._find_store(id_) is None

    run(story)


def test_a_bad_request_evicts_no_tunnel(tmp_path, monkeypatch):
    monkeypatch.setattr(gateway, "TUNNELS_MAX", 1)
    monkeypatch.setattr("shoal.runtime.node.server.inbound.HANDSHAKE_TIMEOUT", 600)

    async def story():
        async with server("n1", tmp_path) as node, AsyncExitStack() as stack:
            request = encode_tunnel_request(*node.machine.servers)
            _, reader, writer = await request_tunnel(stack, node, request)
            for bad in (b"SSH-2.0-OpenSSH_9.2\r\n", encode_tunnel_request("unknown")):
                assert (await request_tunnel(stack, node, bad))[0] == b""
            writer.write(HELLO + encode_request(RequestKind.PING, 1))
            assert await reader.read(100) == encode_reply(1, Done(b""))

    run(story)


def test_a_tunnel_serves_no_client_without_the_key(tmp_path):
    async def story():
        async with server("n1", tmp_path, key=KEY) as node, AsyncExitStack() as stack:
            request = encode_tunnel_request(*node.machine.servers)
            _, reader, writer = await request_tunnel(stack, node, request)
            writer.write(HELLO + encode_request(RequestKind.PING, 1))
            with suppress(ConnectionResetError):
                assert await reader.read(100) == b""

    run(story)
