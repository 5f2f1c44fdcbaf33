"""Every server logs who has changed a token or a quota."""

import asyncio
import copy
import logging
import re
import threading
import time
from contextlib import contextmanager

import pytest

import kvstore as kv
from kvstore.acl.credentials import credential_for
from raft.statemachine import Extended, for_extension
from shoal.drivers.http.wire.tokens import new_token
from shoal.drivers.raft_driver import audit_log
from tests.support.raft_drivers import Disk, Servers, alone, virtual
from tests.support.token_servers import Echo

CAROL = credential_for("carol", "shoal_carol")


def token(name, secret=None, ttl=None, **rights):
    return kv.SetToken(
        new_token(name, secret or f"shoal_{name}", **rights), ttl and kv.seconds(ttl)
    )


async def submit(server, *commands, actor=None):
    for command in commands:
        await server.submit(kv.encode_command(command, actor=actor))


@pytest.fixture
def changes(caplog):
    """Return a function that takes a server's new lines, without their entries' numbers."""
    caplog.set_level("INFO")

    def take(name="a"):
        found = (re.fullmatch(rf"(?s){name}: entry \d+:? (.*)", it) for it in caplog.messages)
        lines = [each[1] for each in found if each]
        caplog.records[:] = [it for it in caplog.records if it.args[:1] != (name,)]
        return lines

    return take


@contextmanager
def handled_by(emit):
    handler, logger = logging.Handler(), logging.getLogger("shoal.raft")
    handler.handle = emit
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


@virtual
async def test_each_change_has_a_line_that_names_its_caller(cluster, changes, caplog):
    async with alone() as other, alone(kv.Replica()) as server:
        await other.submit(b"1")
        await submit(server, token("carol", admin=True))
        await submit(
            server,
            token("ci", write="ci/"),
            token("ci", write="ci/", read="config/", ttl=3600),
            token("ci", "shoal_other", write="ci/"),
            kv.DropToken("ci"),
            kv.SetQuota("ci/", 0, 2048),
            kv.DropQuota("ci/"),
            kv.SetQuota("", max_bytes=5),
            actor=CAROL,
        )
        await submit(server, kv.DropQuota(""), actor="carol")
    assert not re.search("shoal_|sha256", caplog.text.replace("shoal_raft", ""))

    assert changes() == [
        "a trusted caller created the token 'carol': 'admin'",
        "the token 'carol' created the token 'ci': 'write ci/'",
        "the token 'carol' changed the token 'ci', for 3,600 s: 'read config/, write ci/'",
        "the token 'carol' changed the token 'ci' and its secret: 'write ci/'",
        "the token 'carol' revoked the token 'ci'",
        "the token 'carol' set the quota on 'ci/' to 0 keys and 2,048 bytes",
        "the token 'carol' dropped the quota on 'ci/'",
        "the token 'carol' set the store's quota to 5 bytes",
        "a trusted caller dropped the store's quota",
    ]


@virtual
async def test_a_command_that_changes_nothing_has_no_line(cluster, changes):
    declared = token("carol", write="c/"), kv.SetQuota("c/", 1)
    async with alone(kv.Replica()) as server:
        await submit(server, *declared)
        await asyncio.sleep(2)
        assert len(changes()) == 2

        await submit(server, *declared, kv.DropToken("nobody"), kv.DropQuota("none/"), kv.Tick())
        await submit(server, kv.SetQuota("c/", 2), kv.DropToken("carol"), actor=CAROL)

    assert changes() == []


@virtual
async def test_a_name_cannot_forge_a_line_and_rights_cannot_fill_the_log(cluster, changes):
    name = "x\nWARNING forged\x1b[2J"
    many = [f"{number:0100}/" for number in range(50)]
    async with alone(kv.Replica()) as server:
        await submit(
            server, token(name, write=f"{name}/"), kv.SetQuota(name, 1), kv.DropQuota(name)
        )
        await submit(server, kv.DropToken(name), token("wide", write=many))

    *lines, wide = changes()
    assert [line.isprintable() and repr(name) in line for line in lines] == [True] * 4
    assert wide.endswith("'...")
    assert len(wide) < 1100


@virtual
async def test_a_change_that_an_extension_makes_has_a_line(cluster, changes):
    class Forwarder(Echo):
        time_from_version = 1

        def apply(self, index, command, now):
            return replica.apply(index, command, now)

    replica = kv.Replica()
    async with alone(Extended(replica, Forwarder())) as server:
        await submit(server, token("carol", admin=True))
        await server.submit(for_extension(kv.encode_command(kv.SetQuota("a/", 1), actor=CAROL)))

    assert changes()[1:] == ["the token 'carol' set the quota on 'a/' to 1 keys"]


@virtual
async def test_a_restart_marks_the_lines_that_it_repeats(cluster, changes):
    disk = Disk()
    async with alone(kv.Replica(), disk) as server:
        await submit(server, kv.SetQuota("old/", 2))
        crashed = copy.deepcopy(disk)  # A stop takes a snapshot.
    changes()

    async with alone(kv.Replica(), crashed) as server:
        await submit(server, kv.DropQuota("old/"))

    assert changes() == [
        "(replayed): a trusted caller set the quota on 'old/' to 2 keys",
        "a trusted caller dropped the quota on 'old/'",
    ]


@pytest.mark.slow
@virtual
async def test_an_entry_that_replaces_a_stored_one_is_no_replay(cluster, changes):
    async with Servers(kv.Replica) as servers:
        old, other, _ = await servers.form()
        servers.cut.add(old)
        for _ in range(20):  # The state machine would hold these commands back.
            servers[old]._runner.machine.raft.propose(b"lost", asyncio.get_running_loop().time())
        await asyncio.sleep(5)
        await servers.stop(old)
        await servers[other].ready()
        await submit(servers[other], kv.SetQuota("new/", 2))
        assert servers[other].status().last_index < servers[old].status().last_index

        servers.cut.clear()
        await (await servers.start(old)).ready()

    assert changes(old) == changes(other) == ["a trusted caller set the quota on 'new/' to 2 keys"]


@virtual
async def test_a_restored_backup_is_no_change(cluster, changes):
    async with alone(kv.Replica()) as server:
        await submit(server, token("carol", admin=True), kv.SetQuota("a/", 2))
        backup = await server.backup()
    changes()

    async with alone(kv.Replica(), backup=lambda: backup) as server:
        await submit(server, kv.DropQuota("a/"), actor=CAROL)

    assert changes() == ["the token 'carol' dropped the quota on 'a/'"]


@virtual
async def test_a_slow_handler_delays_neither_commands_nor_the_stop(
    cluster, changes, caplog, monkeypatch
):
    def emit(record):
        if "entry" in record.getMessage():
            time.sleep(20)

    monkeypatch.setattr(audit_log, "_LINES_MAX", 3)
    with handled_by(emit):
        async with alone(kv.Replica()) as server:
            await server.ready()
            start = time.monotonic()
            for number in range(5):
                await submit(server, kv.SetQuota("a/", number))
                await asyncio.sleep(1)
            assert time.monotonic() - start < 6

            await asyncio.sleep(90)
            assert "too slow: 2 changes of tokens and quotas have no line" in caplog.text
            assert len(changes()) == 3
            await submit(server, kv.DropQuota("a/"))
            start = time.monotonic()
        assert time.monotonic() - start < 3


@virtual
async def test_a_failing_handler_stops_nothing(cluster, changes):
    def emit(record):
        seen.append(record.getMessage())
        raise OSError("the log's server is down")

    seen = []
    with handled_by(emit):
        async with alone(kv.Replica()) as server:
            for number in range(3):
                await submit(server, kv.SetQuota("", number + 1))
                await asyncio.sleep(2)
            assert server.status().quota == {"keys": (0, 3)}

    assert sum("set the store's quota" in line for line in seen) == 3


@virtual
async def test_a_line_waits_until_a_thread_can_start(cluster, changes, monkeypatch):
    class Refused(threading.Thread):
        def start(self):
            raise RuntimeError("can't start new thread")

    async with alone(kv.Replica()) as server:
        with monkeypatch.context() as patch:
            patch.setattr(audit_log, "Thread", Refused)
            await submit(server, kv.SetQuota("a/", 2))
            await asyncio.sleep(3)
        assert changes() == []

    assert len(changes()) == 1


@virtual
async def test_a_quiet_logger_costs_no_thread_and_no_memory(cluster, caplog):
    caplog.set_level("WARNING", "shoal.raft")
    async with alone(replica := kv.Replica()) as server:
        await submit(server, kv.SetQuota("a/", 2))
        await asyncio.sleep(2)

        assert server._audit._writer is None
        assert not any(replica._audits)


def test_an_audit_changes_no_result_digest_or_snapshot(caplog):
    caplog.set_level("DEBUG")
    commands = token("ci", ttl=5), kv.SetQuota("a", 1), kv.DropToken("ci"), kv.DropQuota("a")

    def run(replica):
        replica.raise_feature_level(5)
        return [
            (replica.apply(index, kv.encode_command(it), 0.0), replica.state_digest())
            for index, it in enumerate(commands, 1)
        ], replica.snapshot()

    records = (audited := kv.Replica())._open_audit()

    assert run(audited) == run(kv.Replica())
    assert [(it.entry, it.name) for it in records] == [(1, "ci"), (2, "a"), (3, "ci"), (4, "a")]
    assert not caplog.records
