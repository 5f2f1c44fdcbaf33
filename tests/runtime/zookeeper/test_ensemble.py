"""Three servers, whose connections to each other are encrypted."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Mapping
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from kazoo.client import KazooClient

from shoal.errors import CannotStart
from shoal.runtime.servers.zookeeper.serving import Server
from shoal.runtime.servers.zookeeper.settings import ConfigurationError, make_settings
from tests.support.certificates import Authority
from tests.support.ports import free_port
from tests.support.store_versions import support_up_to

pytestmark = pytest.mark.real_time


def pem(authority: Authority) -> Mapping[str, str]:
    """Return the keys for a new certificate, which stands in one file with its key."""
    files = authority.issue("peer")
    both = b"".join(Path(files[name]).read_bytes() for name in ("cert_file", "key_file"))
    return {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": authority.write("peer.pem", both),
        "ssl.quorum.trustStore.location": authority.file,
    }


@pytest.mark.slow
def test_servers_copy_the_log_by_tls(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    keys = dict(pem(authority))
    ports = [free_port() for _ in range(6)]
    for number in range(3):
        keys[f"server.{number}"] = f"127.0.0.1:{ports[number]}:{ports[3 + number]}"

    async def run() -> str:
        async with AsyncExitStack() as stack:
            servers = []
            for number in range(3):
                directory = tmp_path / str(number)
                directory.mkdir()
                (directory / "myid").write_text(str(number))
                given = {"dataDir": str(directory), "clientPort": "0", **keys}
                given["clientPortAddress"] = "127.0.0.1"
                servers.append(Server(make_settings(given), profile="local"))
            await asyncio.gather(*map(stack.enter_async_context, servers))
            await asyncio.gather(*(server.ready() for server in servers))
            await asyncio.to_thread(write_and_read, *(server.address[1] for server in servers))
            address = "127.0.0.1", ports[3]
            return await asyncio.to_thread(ssl.get_server_certificate, address)

    shown = asyncio.run(run())

    assert shown.strip() in Path(keys["ssl.quorum.keyStore.location"]).read_text()


def test_the_raft_port_of_a_standalone_server_requires_a_secret_key(tmp_path: Path) -> None:
    keys = {"dataDir": str(tmp_path), "clientPort": "0", "clientPortAddress": "127.0.0.1"}

    async def run() -> tuple[bytes, ...]:
        async with Server(make_settings(keys)) as server:
            assert server.node.machine.keys
            return server.node.machine.keys

    assert asyncio.run(run()) != asyncio.run(run())


@pytest.mark.slow
def test_the_state_is_upgraded_only_when_every_server_supports_that(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keys = {f"server.{n}": f"127.0.0.1:{free_port()}:{free_port()}" for n in (1, 2)}

    def server(number: int) -> Server:
        directory = tmp_path / str(number)
        directory.mkdir(exist_ok=True)
        (directory / "myid").write_text(str(number))
        given = {"dataDir": str(directory), "clientPort": "0", "clientPortAddress": "127.0.0.1"}
        return Server(make_settings(given | keys), profile="local")

    async def run() -> None:
        async with server(1) as current:
            with monkeypatch.context() as patch:
                support_up_to(1, patch)
                async with server(2):
                    await asyncio.to_thread(write_and_read, current.address[1])
                    assert current.sessions.copy.format == 1
            async with server(2), asyncio.timeout(60):
                await current.node.until(lambda: current.sessions.copy.format == 3)
                await asyncio.to_thread(write_and_read, current.address[1])

    asyncio.run(run())


def write_and_read(*ports: int) -> None:
    """Write by one server, and read what it was by each."""
    for port in ports:
        client = KazooClient(f"127.0.0.1:{port}")
        client.start(60)
        client.ensure_path("/a")
        client.sync("/a")
        assert client.get_children("/") == ["a", "zookeeper"]
        client.stop()
        client.close()


def test_encryption_without_certificates_prevents_startup(tmp_path: Path) -> None:
    keys = {"dataDir": str(tmp_path), "clientPort": "0", **pem(Authority(tmp_path))}
    wrong = tmp_path / "wrong.pem"
    wrong.write_text("none")

    with pytest.raises(ConfigurationError, match=r"sslQuorum needs ssl\.quorum\.trustStore"):
        make_settings(keys | {"ssl.quorum.trustStore.location": ""})
    server = Server(make_settings(keys | {"ssl.quorum.keyStore.location": str(wrong)}))
    with pytest.raises(CannotStart, match=r"wrong\.pem.*is not valid PEM"):
        asyncio.run(server.__aenter__())
