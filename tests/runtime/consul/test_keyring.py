"""Gossip key changes apply to all pools and survive a restart."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import msgpack
import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.node.wire.responses import Answer, Refused
from shoal.runtime.servers.consul.command.agent import introduce
from shoal.runtime.servers.consul.command.main import run
from tests.support.consul.datacenters import ask

pytestmark = pytest.mark.real_time

OLD, NEW = (base64.b64encode(bytes([number] * 32)).decode() for number in (1, 2))

Start = Callable[..., Server]


@pytest.fixture
def start() -> Iterator[Start]:
    """Start agents whose gossip is encrypted."""
    with ExitStack() as agents:
        yield lambda **options: agents.enter_context(server(encrypt=OLD, **options))


def port(consul: Server, *, wan: bool = False) -> str:
    """Return where an agent gossips."""
    members = ask(consul, "GET", f"/v1/agent/members{'?wan=1' if wan else ''}")
    return f"127.0.0.1:{members[0]['Port']}"


def keys(consul: Server, token: str = "") -> list[tuple[bool, str, int, dict[str, int]]]:
    """Return each pool with its size and the number of members that have each key."""
    pools = ask(consul, "GET", f"/v1/operator/keyring?token={token}")
    return [(each["WAN"], each["Datacenter"], each["NumNodes"], each["Keys"]) for each in pools]


@pytest.mark.slow
def test_a_key_is_changed_in_all_pools_from_any_agent(start: Start) -> None:
    east = start(node_name="east1")
    west = start(node_name="west1", datacenter="dc2", join_wan=(port(east, wan=True),))
    client = start(node_name="c1", server=False, bootstrap_expect=0, join=(port(east),))

    assert ask(client, "POST", "/v1/operator/keyring", {"Key": NEW}) is None
    assert ask(west, "PUT", "/v1/operator/keyring", {"Key": NEW}) is None
    assert ask(east, "DELETE", "/v1/operator/keyring", {"Key": OLD}) is None

    wide, dc1, dc2 = (
        (True, "dc1", 2, {NEW: 2}),
        (False, "dc1", 2, {NEW: 2}),
        (False, "dc2", 1, {NEW: 1}),
    )
    assert keys(east) == keys(client) == [wide, dc1, dc2]
    assert ask(east, "GET", "/v1/kv/?keys&dc=dc2") == []
    refusal = ask(client, "DELETE", "/v1/operator/keyring", {"Key": NEW})
    assert refusal.startswith("8 errors occurred:\n\t* WAN error: 2/2 nodes reported failure\n")
    assert "\t* dc2 (LAN) error: 1/1 nodes reported failure\n\t* west1: Removing" in refusal


def test_changing_keys_requires_permission(start: Start) -> None:
    rights: dict[str, Any] = {"acl_enabled": True, "acl_default_policy": "deny"}
    secret = "11111111-2222-3333-4444-555555555555"
    consul = start(**rights, acl_tokens={"master": secret, "agent": secret})
    relay = consul.agent.node.relay
    assert relay is not None

    async def change(token: str) -> Answer:
        return await relay(msgpack.packb(("keys", token, "install-key", b"k" * 32, False)))

    assert ask(consul, "GET", "/v1/operator/keyring") == "Reading keyring denied by ACLs"
    assert asyncio.run(change("")) == asyncio.run(change("x")) == Refused("Permission denied")
    assert len(keys(consul, secret)[1][-1]) == 1


@pytest.mark.slow
def test_a_keyring_change_survives_a_restart(tmp_path: Path) -> None:
    settings: dict[str, Any] = {"encrypt": OLD, "data_dir": tmp_path, "dev_mode": False}
    with server(**settings) as before:
        ask(before, "POST", "/v1/operator/keyring", {"Key": NEW})
        ask(before, "PUT", "/v1/operator/keyring", {"Key": NEW})
        ask(before, "DELETE", "/v1/operator/keyring", {"Key": OLD})

    for pool in ("local", "remote"):
        assert json.loads((tmp_path / "serf" / f"{pool}.keyring").read_text()) == [NEW]
    with server(**settings) as after:
        assert [held for *_, held in keys(after)] == [{NEW: 1}, {NEW: 1}]


def test_the_command_lists_the_keys_of_each_pool(
    start: Start, capsys: pytest.CaptureFixture[str]
) -> None:
    address = f"-http-addr={start().url}"

    assert run(["keyring", address, "-list"]) == 0
    assert run(["keyring", address, "-list", "-local-only"]) == 0
    assert run(["keyring", address, f"-remove={OLD}"]) == 1

    out, err = capsys.readouterr()
    head = "==> Gathering installed encryption keys...\n"
    held = f"  {OLD} [1/1]\n"
    assert out == (
        f"{head}\nWAN:\n{held}\ndc1 (LAN):\n{held}"
        f"{head}\ndc1 (LAN):\n{held}"
        "==> Removing gossip encryption key...\n"
    )
    assert "* test: Removing the primary key is not allowed\n" in err


@pytest.mark.parametrize(("factor", "code"), [("0", 0), ("2", 0), ("false", 0), ("6", 1), ("x", 1)])
def test_the_agent_validates_the_relay_factor_of_the_command(
    start: Start, capsys: pytest.CaptureFixture[str], factor: str, code: int
) -> None:
    assert run(["keyring", f"-http-addr={start().url}", "-list", f"-relay-factor={factor}"]) == code
    assert ("relay factor" in capsys.readouterr().err.lower()) == bool(code)


@pytest.mark.slow
@pytest.mark.parametrize("is_saved", [True, False])
def test_an_agent_needs_its_key_only_at_the_first_start(tmp_path, is_saved):
    settings = {"data_dir": tmp_path, "dev_mode": False, "disable_keyring_file": not is_saved}
    with server(encrypt=OLD, **settings):
        pass

    with server(**settings) as after:
        assert ("Gossip: true" in introduce(after.agent)) == is_saved
        if is_saved:
            assert [held for *_, held in keys(after)] == [{OLD: 1}, {OLD: 1}]


#: Consul's stages for encrypting a running cluster.
STAGES = [
    {},
    {"encrypt": OLD, "encrypt_verify_incoming": False, "encrypt_verify_outgoing": False},
    {"encrypt": OLD, "encrypt_verify_incoming": False},
    {"encrypt": OLD},
]


@pytest.mark.slow
@pytest.mark.parametrize(("ours", "theirs"), [(0, 1), (1, 0), (1, 2), (2, 1), (2, 3), (3, 2)])
def test_agents_in_adjacent_stages_of_enabling_encryption_work_together(ours, theirs):
    with server(node_name="east1", **STAGES[ours]) as east:
        client = {"server": False, "bootstrap_expect": 0, "join": (port(east),)}
        west = {"datacenter": "dc2", "join_wan": (port(east, wan=True),)}
        for settings in (client, west):
            with server(node_name="other", **settings, **STAGES[theirs]) as other:
                assert ask(other, "PUT", "/v1/kv/key?dc=dc1", "value") is True
