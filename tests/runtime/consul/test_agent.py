"""An agent's local state: persistence, reloading and synchronisation with the catalog."""

from __future__ import annotations

import asyncio
import json
import logging
import re
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from uuid import uuid4

import aiohttp
import dns.asyncquery
import dns.message
import msgpack
import pytest

import shoal
from serfevents import UserEventReceived
from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.agent import (
    coordinate_update,
    journal,
    leading,
    state_client,
    sync,
)
from shoal.runtime.servers.consul.agent.configuration import read_command_line
from shoal.runtime.servers.consul.agent.debug import debug_config
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.events import decode_event
from shoal.runtime.servers.consul.agent.serving import ServingAgent
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.definitions import read_service
from shoal.runtime.servers.consul.state import catalog, coordinates, health, keys, snapshots, tokens
from shoal.runtime.servers.consul.web.request import Reading, Request
from tests.support.ports import free_port
from tests.support.waiting import until

pytestmark = pytest.mark.real_time

LOGGER = logging.getLogger("shoal")

PORTS = dict.fromkeys(("http", "dns", "server", "serf_lan", "serf_wan"), 0)


def configured(directory: Path, **definitions: Any) -> Callable[[], Settings]:
    """Write a configuration file; return what reads it."""
    common = {"node_name": "n1", "server": True, "bootstrap_expect": 1, "bind_addr": "127.0.0.1"}
    common |= {"performance": {"raft_multiplier": 1}, "ports": PORTS}
    file = directory / "agent.json"
    file.write_text(json.dumps(common | definitions))
    arguments = ["-config-file", str(file), "-data-dir", str(directory / "data")]
    return lambda: read_command_line(arguments)


def with_agent(
    read: Callable[[], Settings], then: Callable[[ServingAgent], Awaitable[None]]
) -> None:
    """Do something with an agent that is ready."""

    async def live() -> None:
        async with ServingAgent(read(), read) as agent, asyncio.timeout(60):
            await agent.settled.wait()
            await then(agent)

    asyncio.run(live())


async def services(agent: ServingAgent) -> set[str]:
    """Return the names of the services in the catalog."""
    return {*(await agent.link.read("", Reading(), catalog.services, {})).value}


async def checks(agent: ServingAgent) -> dict[str, tuple[str, str]]:
    """Return state and text of the node's checks in the catalog."""
    reply = await agent.link.read("", Reading(), health.node, "n1")
    return {each["CheckID"]: (each["Status"], each["Output"]) for each in reply.value}


def register(agent: ServingAgent, **definition: Any) -> None:
    """Register a service as HTTP does."""
    service, its_checks = read_service(definition)
    agent.local.add_service(service, its_checks)


@pytest.mark.slow
def test_files_define_services_and_checks_until_they_are_read_again(tmp_path: Path) -> None:
    read = configured(
        tmp_path,
        service={"name": "web", "check": {"ttl": "10s"}},
        check={"id": "disk", "name": "disk", "ttl": "1m", "status": "passing"},
    )

    async def then(agent: ServingAgent) -> None:
        assert await services(agent) == {"consul", "web"}
        assert {"service:web", "disk"} <= (await checks(agent)).keys()
        register(agent, Name="by-http")

        configured(tmp_path, services=[{"name": "db"}])
        agent.reload()

        await until(lambda: _is(services(agent), {"consul", "db", "by-http"}))
        assert (await checks(agent)).keys() == {"serfHealth"}

    with_agent(read, then)


@pytest.mark.slow
def test_a_reload_leaves_results_maintenance_and_checks_by_http_as_they_are(
    tmp_path: Path,
) -> None:
    own = {"id": "disk", "name": "disk", "ttl": "1h"}
    apart = {"id": "apart", "name": "apart", "ttl": "1h", "service_id": "web"}
    read = configured(
        tmp_path, service={"name": "web", "check": {"ttl": "1h"}}, checks=[own, apart]
    )

    async def then(agent: ServingAgent) -> None:
        agent.local.add_check({"Name": "by-http", "TTL": 3600 * SECOND, "ServiceID": "web"})
        agent.local.maintain("web", "work", enabled=True)
        told = {"disk", "apart", "service:web", "by-http"}
        for check_id in told:
            agent.update_ttl(agent.local.checks[check_id], "passing", "well")

        agent.reload()
        agent.local.add_check({"Name": "by-http", "TTL": 3600 * SECOND, "ServiceID": "web"})

        found = {id_: check.record["Status"] for id_, check in agent.local.checks.items()}
        expected = dict.fromkeys(told, "passing") | {"_service_maintenance:web": "critical"}
        assert found == expected

    with_agent(read, then)


@pytest.mark.slow
def test_a_watch_runs_its_command_on_each_change_until_it_is_reconfigured(tmp_path: Path) -> None:
    seen = tmp_path / "seen"
    by_shell = {"type": "key", "key": "a", "handler": f"cat >> {seen}; echo $CONSUL_INDEX >&2"}
    directly = {"type": "keyprefix", "prefix": "b", "args": ["cp", "/dev/stdin", f"{seen}2"]}

    async def then(agent: ServingAgent) -> None:
        await agent.link.write("", keys.put, "a", b"first", 0, None, None, None)
        await until(lambda: _says(seen, "Zmlyc3Q="))
        await agent.link.write("", keys.put, "a", b"second", 0, None, None, None)
        await until(lambda: _says(seen, "c2Vjb25k"))

        configured(tmp_path, watches=[directly])
        agent.reload()

        await agent.link.write("", keys.put, "b/c", b"third", 0, None, None, None)
        await until(lambda: _says(Path(f"{seen}2"), "dGhpcmQ="))

    with_agent(configured(tmp_path, watches=[by_shell]), then)


@pytest.mark.slow
def test_a_reload_gives_watches_the_new_token(tmp_path: Path) -> None:
    seen = tmp_path / "seen"
    watch = {"type": "key", "key": "a", "handler": f"echo $CONSUL_HTTP_TOKEN >> {seen}"}

    async def then(agent: ServingAgent) -> None:
        await agent.link.write("", keys.put, "a", b"1", 0, None, None, None)
        await until(lambda: _says(seen, "old"))

        configured(tmp_path, watches=[watch], acl={"tokens": {"agent": "new"}})
        agent.reload()

        await until(lambda: _says(seen, "new"))

    with_agent(configured(tmp_path, watches=[watch], acl={"tokens": {"agent": "old"}}), then)


@pytest.mark.slow
def test_a_watch_sends_changes_to_its_http_handler(tmp_path: Path) -> None:
    request = {"header": {"X-Api": ["k"]}, "method": "PUT", "timeout": "30s"}
    heard: asyncio.Queue[bytes] = asyncio.Queue()

    async def take(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        head = await reader.readuntil(b"\r\n\r\n")
        length = re.search(rb"(?i)content-length: (\d+)", head)
        assert length is not None
        heard.put_nowait(head + await reader.readexactly(int(length[1])))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async def then(agent: ServingAgent) -> None:
        server = await asyncio.start_server(take, "127.0.0.1", 0)
        port = server.sockets[0].getsockname()[1]
        hook = request | {"path": f"http://127.0.0.1:{port}/hook"}
        watch = {"type": "key", "key": "a", "handler_type": "http", "http_handler_config": hook}
        configured(tmp_path, watches=[watch])
        agent.reload()
        await agent.link.write("", keys.put, "a", b"first", 0, None, None, None)

        async with server:
            while b"Zmlyc3Q=" not in (told := await heard.get()):
                pass
        assert told.startswith(b"PUT /hook HTTP/1.1\r\n")
        assert b"X-Api: k\r\n" in told
        assert re.search(rb"X-Consul-Index: \d+\r\n", told)

    with_agent(configured(tmp_path), then)


async def _says(file: Path, text: str) -> bool:
    def says() -> bool:
        return file.exists() and text in file.read_text()

    return await asyncio.to_thread(says)


def test_a_reload_takes_only_the_tokens_that_the_files_change(tmp_path: Path) -> None:
    read = configured(tmp_path, acl={"tokens": {"agent": "a", "default": "b"}})

    async def then(agent: ServingAgent) -> None:
        agent.tokens["agent"] = "by HTTP"
        configured(tmp_path, acl={"tokens": {"agent": "a", "default": "c"}})
        agent.reload()

        assert (agent.tokens["agent"], agent.tokens["default"]) == ("by HTTP", "c")

        configured(tmp_path)
        agent.reload()

        assert (agent.tokens["agent"], agent.tokens["default"]) == ("by HTTP", "")

    with_agent(read, then)


@pytest.mark.slow
@pytest.mark.parametrize("owner", ["agent", "service"])
def test_a_reload_with_a_new_token_retries_denied_registrations(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, owner: str
) -> None:
    def write(secret: str) -> Callable[[], Settings]:
        own = {"master": "root", "agent": secret if owner == "agent" else "root"}
        service = {"name": "web", "token": secret if owner == "service" else ""}
        acl = {"enabled": True, "default_policy": "deny", "tokens": own}
        return configured(tmp_path, acl=acl, service=service)

    async def then(agent: ServingAgent) -> None:
        async def is_registered() -> bool:
            return "web" in (await agent.link.read("root", Reading(), catalog.services, {})).value

        await agent.sync.first.wait()
        assert "rejected a catalog registration" in caplog.text
        assert not await is_registered()

        write("root")
        agent.reload()

        async with asyncio.timeout(sync.COMPARE / 4):
            await until(is_registered)

    with_agent(write("" if owner == "agent" else "unknown"), then)


def test_an_invalid_file_changes_nothing(tmp_path: Path) -> None:
    async def then(agent: ServingAgent) -> None:
        configured(tmp_path, services=[{"name": "new"}, {"name": "new2", "check": {"ttl": "-1s"}}])
        with pytest.raises(ConfigurationError):
            agent.reload()
        assert agent.local.services.keys() == {"web"}

    with_agent(configured(tmp_path, service={"name": "web"}), then)


def test_scripts_in_files_must_be_allowed(tmp_path: Path) -> None:
    check = {"name": "c", "args": ["true"], "interval": "10s"}
    with pytest.raises(ConfigurationError, match="Scripts are disabled on this agent"):
        with_agent(configured(tmp_path, check=check), services_are_never_seen)


async def services_are_never_seen(agent: ServingAgent) -> None:
    """Fail: there should be no agent."""
    pytest.fail(f"{agent} has started")


@pytest.mark.slow
def test_http_registrations_survive_a_restart(tmp_path: Path) -> None:
    async def before(agent: ServingAgent) -> None:
        register(agent, Name="kept", Check={"TTL": 600_000_000_000})
        register(agent, Name="short", Check={"TTL": 1_000_000})
        register(agent, Name="removed")
        agent.update_ttl(agent.local.checks["service:kept"], "passing", "fine")
        agent.update_ttl(agent.local.checks["service:short"], "passing", "fine")
        agent.local.remove_service("removed")

    async def after(agent: ServingAgent) -> None:
        assert await services(agent) == {"consul", "kept", "short"}
        found = await checks(agent)
        assert found["service:kept"] == ("passing", "fine")
        assert found["service:short"][0] == "critical"

    with_agent(configured(tmp_path), before)
    with_agent(configured(tmp_path), after)


def test_a_check_result_that_arrives_during_a_write_is_also_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def then(agent: ServingAgent) -> None:
        write = agent.link.write

        async def disturbed(token: str, function: Any, *args: Any) -> Any:
            written = await write(token, function, *args)
            agent.update_ttl(agent.local.checks["beat"], "passing", "well")
            return written

        monkeypatch.setattr(agent.link, "write", disturbed)
        agent.local.add_check({"Name": "beat", "TTL": 3600 * SECOND})
        async with asyncio.timeout(20):  # the next comparison comes after a minute
            await until(lambda: _has(agent, "beat", ("passing", "well")))

    with_agent(configured(tmp_path), then)


@pytest.mark.slow
@pytest.mark.parametrize("outlives", [True, False])
def test_a_token_set_over_http_survives_a_restart_with_token_persistence(
    tmp_path: Path, outlives: bool
) -> None:
    acl = {"enabled": True, "enable_token_persistence": outlives, "tokens": {"replication": "old"}}

    async def before(agent: ServingAgent) -> None:
        agent.set_token("replication", "new")

    async def after(agent: ServingAgent) -> None:
        assert agent.tokens["replication"] == ("new" if outlives else "old")

    with_agent(configured(tmp_path, acl=acl), before)
    with_agent(configured(tmp_path, acl=acl), after)


@pytest.mark.slow
def test_a_node_keeps_its_services_and_results_under_a_new_name(tmp_path: Path) -> None:
    file = {"check": {"id": "disk", "name": "disk", "ttl": "1h"}}

    async def before(agent: ServingAgent) -> None:
        register(agent, Name="web", Check={"TTL": 3600 * SECOND})
        for check_id in ("service:web", "disk"):
            agent.update_ttl(agent.local.checks[check_id], "passing", "fine")

    async def after(agent: ServingAgent) -> None:
        await until(lambda: _is(services(agent), {"consul", "web"}))
        found = (await agent.link.read("", Reading(), health.node, "renamed")).value
        told = {each["CheckID"]: each["Output"] for each in found}
        assert told["service:web"] == told["disk"] == "fine"

    with_agent(configured(tmp_path, **file), before)
    with_agent(configured(tmp_path, node_name="renamed", **file), after)


def test_a_request_to_a_stopped_node_gets_the_reason(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    port = free_port()

    async def then(agent: ServingAgent) -> None:
        await agent.node.core.leave()
        async with aiohttp.request("GET", f"http://127.0.0.1:{port}/v1/status/leader") as response:
            assert (response.status, await response.text()) == (500, "the node has left")

    with_agent(configured(tmp_path, ports=PORTS | {"http": port}), then)

    assert "internal error" not in caplog.text


def test_a_registration_that_a_full_disk_refuses_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(file: Path, text: str) -> None:
        if "late" in text:
            raise OSError(28, "No space left on device")

    async def then(agent: ServingAgent) -> None:
        register(agent, Name="web", Port=80)
        files = {file: file.read_bytes() for file in (tmp_path / "data").glob("*s/*.json")}
        monkeypatch.setattr(Path, "write_text", full)

        with pytest.raises(ConsulError, match="No space left"):
            register(agent, Name="web", Port=81, Check={"CheckID": "late", "TTL": SECOND})

        assert agent.local.services["web"].record["Port"] == 80
        assert not agent.local.checks
        assert {file: file.read_bytes() for file in (tmp_path / "data").glob("*s/*")} == files

    with_agent(configured(tmp_path), then)


@pytest.mark.slow
def test_the_catalog_is_repaired_after_external_changes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sync, "COMPARE", 0.05)
    stranger = {"Node": "n1", "SkipNodeUpdate": True, "Service": {"Service": "stranger"}}

    async def then(agent: ServingAgent) -> None:
        await agent.link.write("", catalog.deregister, "n1", "web", "")
        await agent.link.write("", catalog.register, stranger, "dc1")
        await until(lambda: _is(services(agent), {"consul", "web"}))

    with_agent(configured(tmp_path, service={"name": "web"}), then)


@pytest.mark.slow
def test_new_check_output_with_an_unchanged_status_is_deferred(tmp_path: Path) -> None:
    async def then(agent: ServingAgent) -> None:
        check = agent.local.checks["c"]
        agent.update_ttl(check, "passing", "first")
        await until(lambda: _has(agent, "c", ("passing", "first")))
        agent.update_ttl(check, "passing", "second")
        agent.local.add_service(read_service({"Name": "later"})[0], [])
        await until(lambda: _is(services(agent), {"consul", "later"}))
        assert (await checks(agent))["c"] == ("passing", "first")
        agent.update_ttl(check, "warning", "third")
        await until(lambda: _has(agent, "c", ("warning", "third")))

    with_agent(configured(tmp_path, check={"name": "c", "ttl": "1m"}), then)


@pytest.mark.slow
def test_failed_work_is_reported_and_restarted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr("shoal.runtime.servers.consul.agent.agent.PAUSE", 0.01)

    async def then(agent: ServingAgent) -> None:
        update, failures = agent.sync.update, [ZeroDivisionError("a mistake of ours")]

        async def fail_once() -> None:
            if failures:
                raise failures.pop()
            await update()

        agent.sync.update = fail_once  # type: ignore[method-assign]
        register(agent, Name="web")
        await until(lambda: _is(services(agent), {"consul", "web"}))
        assert "a mistake of ours" in caplog.text

    with_agent(configured(tmp_path), then)


@pytest.mark.slow
@pytest.mark.parametrize("ends", ["taken back", "deregistered"])
def test_obsolete_deferred_check_output_is_not_waited_for(tmp_path: Path, ends: str) -> None:
    async def then(agent: ServingAgent) -> None:
        register(agent, Name="web", Check={"TTL": 60_000_000_000})
        await until(lambda: _is(services(agent), {"consul", "web"}))
        check = agent.local.checks["service:web"]
        agent.update_ttl(check, "passing", "first")
        await until(lambda: _has(agent, "service:web", ("passing", "first")))
        agent.update_ttl(check, "passing", "second")
        await agent.sync.catch_up()
        if ends == "taken back":
            agent.update_ttl(check, "passing", "first")
        else:
            agent.local.remove_service("web")
        await agent.sync.catch_up()

        rounds, update = [], agent.sync.update

        async def counted() -> None:
            rounds.append(0)
            await update()

        agent.sync.update = counted  # type: ignore[method-assign]
        await asyncio.sleep(0.5)  # the text would have been due after 0.3 at the latest
        assert len(rounds) <= 2

    with_agent(configured(tmp_path, check_update_interval="200ms"), then)


async def _is(found: Awaitable[Any], expected: Any) -> bool:
    return bool(await found == expected)


async def _has(agent: ServingAgent, check_id: str, expected: tuple[str, str]) -> bool:
    return (await checks(agent)).get(check_id) == expected


@pytest.mark.slow
def test_a_member_with_invalid_tags_is_registered_as_an_ordinary_node(tmp_path: Path) -> None:
    tags = {"role": "consul", "dc": "dc1", "port": "what?", "wan_join_port": "what?"}

    async def then(agent: ServingAgent) -> None:
        place = "{}:{}".format(*agent.node.core.address)
        async with shoal.Member("them", bind="127.0.0.1:0", join=[place], tags=tags):
            await until(lambda: _knows(agent, "them"))

    with_agent(configured(tmp_path), then)


@pytest.mark.slow
def test_a_member_that_the_catalog_rejects_does_not_block_others(tmp_path: Path) -> None:
    tags = {"role": "node", "dc": "dc1"}

    async def then(agent: ServingAgent) -> None:
        join = ["{}:{}".format(*agent.node.core.address)]
        same = shoal.Member("N1", bind="127.0.0.1:0", join=join, tags=tags | {"id": str(uuid4())})
        other = shoal.Member("them", bind="127.0.0.1:0", join=join, tags=tags)
        async with same, other:
            await until(lambda: _knows(agent, "them"))
            assert not await _knows(agent, "N1")

    with_agent(configured(tmp_path), then)


async def _knows(agent: ServingAgent, node: str) -> bool:
    return node in await agent.node_metas(Request(method="GET", path="/"))


def test_an_agents_reported_configuration_has_no_secrets(tmp_path: Path) -> None:
    check = {"name": "c", "http": "http://me:SECRET@127.0.0.1:1/", "interval": "1h"}
    with_secret = check | {"header": {"Authorization": ["SECRET"]}}
    watch = {"type": "key", "key": "a", "args": ["true"], "token": "SECRET"}
    service = {"name": "web", "token": "SECRET", "check": with_secret}
    check["token"] = "SECRET"

    async def then(agent: ServingAgent) -> None:
        told = json.dumps(debug_config(agent))
        assert "127.0.0.1:1/" in told
        assert "SECRET" not in told

    with_agent(configured(tmp_path, service=service, check=check, watches=[watch]), then)


def test_the_log_level_is_restored_after_the_last_monitor_disconnects() -> None:
    async def test() -> None:
        journal.set_level("info")
        first, second = journal.follow(logging.DEBUG), journal.follow(logging.DEBUG)
        waiting = [asyncio.ensure_future(anext(each)) for each in (first, second)]
        await asyncio.sleep(0)
        LOGGER.debug("both")
        assert all(b"both" in line for line in await asyncio.gather(*waiting))

        await first.aclose()
        LOGGER.debug("one")
        assert b"one" in await anext(second)

        journal.set_level("warn")
        await second.aclose()
        assert LOGGER.level == logging.WARNING

    before = LOGGER.level
    try:
        asyncio.run(test())
    finally:
        LOGGER.setLevel(before)


@pytest.mark.slow
def test_obsolete_data_is_cleaned_up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(leading, "REPEAT", 0.1)
    ids = [str(uuid4()) for _ in range(2)]
    empty: dict[str, Any] = dict.fromkeys(
        ("Policies", "Roles", "ServiceIdentities", "NodeIdentities"), ()
    )

    async def then(agent: ServingAgent) -> None:
        async def left() -> list[str]:
            found = (await agent.link.read("", Reading(), tokens.tokens, "", "")).value
            return [each["AccessorID"] for each in found if each["AccessorID"] in ids]

        async def parts() -> list[Any]:
            return list((await agent.link.read("", Reading(), snapshots.staged)).value)

        for id_, minutes in zip(ids, (1, 10), strict=True):
            token = empty | {"AccessorID": id_, "SecretID": str(uuid4())}
            await agent.link.write("", tokens.create, token, minutes * 60 * SECOND)
        await agent.link.write("", snapshots.stage, "of a client that has gone", 0, b"part")
        assert len(await left()) == 2
        assert len(await parts()) == 1

        later = SimpleNamespace(time=lambda: time.time() + 61)
        monkeypatch.setattr(state_client, "time", later)
        await until(lambda: _is(left(), ids[1:]))
        await until(lambda: _is(parts(), []))

    with_agent(configured(tmp_path), then)


def test_a_reload_applies_dns_settings_and_the_connection_limit(tmp_path: Path) -> None:
    async def then(agent: ServingAgent) -> None:
        async def ttl() -> int:
            question = dns.message.make_query("n1.node.consul", "A")
            host, port = agent.dns_address
            answer = await dns.asyncquery.udp(question, host, timeout=60, port=port)
            return answer.answer[0].ttl

        assert await ttl() == 5

        limits = {"http_max_conns_per_client": 1}
        configured(tmp_path, dns_config={"node_ttl": "7s"}, limits=limits)
        agent.reload()

        assert await ttl() == 7
        _, first = await asyncio.open_connection(*agent.http_address)
        reader, second = await asyncio.open_connection(*agent.http_address)
        assert b"429" in await reader.readline()
        first.close()
        second.close()

    with_agent(configured(tmp_path, dns_config={"node_ttl": "5s"}), then)


def test_a_service_that_the_catalog_rejects_does_not_block_others(tmp_path: Path) -> None:
    async def then(agent: ServingAgent) -> None:
        register(agent, Name="x" * 70_000)
        register(agent, Name="web")
        await until(lambda: _is(services(agent), {"consul", "web"}))

    with_agent(configured(tmp_path), then)


@pytest.mark.parametrize(
    ("told", "payload"),
    [({"p": b"\xff"}, b"\xff"), ({}, None), ({"p": 7}, "refused"), ({"v": [1]}, "refused")],
)
def test_a_foreign_event_is_decoded_correctly_or_dropped(
    told: dict[str, Any], payload: bytes | str | None
) -> None:
    data = msgpack.packb({"ID": "1", "n": "deploy"} | told, use_bin_type=False)
    event = decode_event(UserEventReceived(1, "consul:event:deploy", data, False))

    assert ("refused" if event is None else event["Payload"]) == payload


def test_an_agent_starts_with_a_check_that_follows_another_node(tmp_path: Path) -> None:
    """There is nothing in the state yet when it is looked at first."""

    async def then(agent: ServingAgent) -> None:
        other = {"Node": "other", "Address": "10.0.0.1"}
        check = {"Name": "c", "Status": "passing"}
        await agent.link.write("", catalog.register, other | {"Check": check}, "dc1")
        await until(lambda: _has(agent, "a", ("passing", "All checks passing.")))

    with_agent(configured(tmp_path, check={"name": "a", "alias_node": "other"}), then)


def test_an_agent_reports_its_coordinate_to_the_servers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def is_known(agent: ServingAgent) -> None:
        async def found() -> bool:
            reply = await agent.link.read("", Reading(), coordinates.node, "n1")
            return [each["Node"] for each in reply.value] == ["n1"]

        await until(found)

    monkeypatch.setattr(coordinate_update, "PAUSE", 0.01)
    with_agent(configured(tmp_path), is_known)


@pytest.mark.slow
def test_a_joining_agent_is_in_the_catalog_immediately(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def then(agent: ServingAgent) -> None:
        async def is_known() -> bool:
            reply = await agent.link.read("", Reading(), health.node, "them")
            return [each["CheckID"] for each in reply.value] == ["serfHealth"]

        place = "{}:{}".format(*agent.node.core.address)
        tags = {"role": "node", "dc": "dc1", "id": str(uuid4())}
        async with shoal.Member("them", bind="127.0.0.1:0", join=[place], tags=tags):
            async with asyncio.timeout(10):
                await until(is_known)

    monkeypatch.setattr(leading, "LOOK", 1000.0)
    with_agent(configured(tmp_path), then)


@pytest.mark.slow
def test_a_rejected_event_is_reported_with_the_actual_reason(tmp_path: Path) -> None:
    event = {"ID": "1", "Name": "deploy", "Payload": None, "Version": 1}
    event |= dict.fromkeys(("NodeFilter", "ServiceFilter", "TagFilter"), "")

    async def then(agent: ServingAgent) -> None:
        with pytest.raises(ConsulError, match="exceeds configured limit of 512 bytes before"):
            await agent.events.fire(event | {"Payload": bytes(600)})
        agent.node.core.call(agent.node.machine.leave)
        with pytest.raises(ConsulError, match=r"error broadcasting event.*(leav|left)"):
            await agent.events.fire(event)

    with_agent(configured(tmp_path), then)


@pytest.mark.slow
def test_a_reload_that_adds_watches_without_http_changes_nothing(tmp_path: Path) -> None:
    ports = PORTS | {"http": -1}

    async def then(agent: ServingAgent) -> None:
        before = agent.settings, dict(agent.tokens)
        configured(
            tmp_path,
            ports=ports,
            service={"name": "web"},
            acl={"tokens": {"agent": "new"}},
            watches=[{"type": "key", "key": "a", "args": ["true"]}],
        )
        with pytest.raises(ConfigurationError, match="watches require the HTTP interface"):
            agent.reload()
        assert (agent.settings, agent.tokens) == before
        assert not agent.local.services

    with_agent(configured(tmp_path, ports=ports), then)
