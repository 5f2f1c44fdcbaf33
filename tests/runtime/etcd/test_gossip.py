"""Servers with certificates negotiate a gossip key, because etcd has no flag for one."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest

import shoal
from shoal.runtime.servers.etcd.serving import Server
from shoal.runtime.servers.etcd.settings import Settings, make_settings
from tests.support.certificates import Authority
from tests.support.ports import free_port

pytestmark = pytest.mark.real_time


def settings(directory: Path, authority: Authority, peers: Any, name: str, **more: str) -> Settings:
    files = authority.issue(name)
    flags = {
        "name": name,
        "data-dir": str(directory / name),
        "listen-client-urls": "http://127.0.0.1:0",
        "advertise-client-urls": "http://127.0.0.1:0",
        "listen-peer-urls": peers[name],
        "initial-advertise-peer-urls": peers[name],
        "initial-cluster": ",".join(f"{each}={url}" for each, url in peers.items()),
        "peer-trusted-ca-file": authority.file,
        "peer-cert-file": files["cert_file"],
        "peer-key-file": files["key_file"],
    }
    return make_settings(flags | more, profile="local")


def urls(*names: str) -> dict[str, str]:
    return {name: f"https://127.0.0.1:{free_port()}" for name in names}


@pytest.mark.slow
def test_gossip_is_encrypted_by_a_key_that_only_servers_get(tmp_path: Path) -> None:
    keys = asyncio.run(keys_of_three(tmp_path))

    assert len(keys) == 1
    assert len(keys.pop()[0]) == 32


async def keys_of_three(tmp_path: Path) -> set[tuple[bytes, ...]]:
    """Return the keys of two initial servers and a later one, after an unauthorised join fails."""
    authority, peers = Authority(tmp_path), urls("n1", "n2")
    more = {"initial-cluster-state": "existing"}
    async with asyncio.timeout(60), AsyncExitStack() as stack:
        founders = [Server(settings(tmp_path, authority, peers, name)) for name in peers]
        await asyncio.gather(*map(stack.enter_async_context, founders))
        peers |= urls("n3")
        late = Server(settings(tmp_path, authority, peers, "n3", **more))
        await stack.enter_async_context(late)

        address = founders[0].settings.peer_address
        stranger = shoal.Member("stranger", bind="127.0.0.1:0")
        await stack.enter_async_context(stranger)
        with pytest.raises(shoal.CannotJoin):
            await stranger.join([address])
        return {server.node.machine.keys for server in (*founders, late)}


@pytest.mark.slow
def test_the_key_is_not_sent_to_a_certificate_of_another_ca(tmp_path: Path) -> None:
    asyncio.run(ask_with_wrong_certificate(tmp_path))

    assert (tmp_path / "n1" / "gossip.key").exists()
    assert not (tmp_path / "n2" / "gossip.key").exists()


async def ask_with_wrong_certificate(tmp_path: Path) -> None:
    authority, peers = Authority(tmp_path), urls("n1")
    (tmp_path / "other").mkdir()
    async with asyncio.timeout(60), Server(settings(tmp_path, authority, peers, "n1")):
        peers |= urls("n2")
        other = Authority(tmp_path / "other")
        other.file = authority.file  # it trusts the servers, and they don't trust it
        more = {"initial-cluster-state": "existing"}
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(1), Server(settings(tmp_path, other, peers, "n2", **more)):
                pass
