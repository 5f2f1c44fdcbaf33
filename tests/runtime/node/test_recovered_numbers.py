"""After a recovery, restore or import, no number is issued twice and no watch skips changes."""

from __future__ import annotations

import asyncio
import base64
import gzip
import json
import shutil
from contextlib import AsyncExitStack, contextmanager
from functools import partial
from urllib.request import Request, urlopen

import pytest
from kazoo.client import KazooClient

import shoal
import shoal.consul.testing
import shoal.etcd.testing
import shoal.zookeeper.testing
from shoal.command.main import main
from shoal.runtime.node.revisions import MARGIN, above_lost_numbers
from shoal.runtime.servers.etcd.snapshots.restoring import prepare, read_prepared
from tests.runtime.etcd.client import Client, pb
from tests.support.damage import DAMAGE, damage
from tests.support.etcd.snapshot import SNAPSHOT
from tests.support.nodes import node, play, three, where

pytestmark = pytest.mark.real_time


def recover_from(copy, directory):
    """Replace a stopped server's directory by an older copy, and recover from that."""
    shutil.rmtree(directory)
    shutil.copytree(copy, directory)
    assert main(["store", "recover", "--accept-data-loss", str(directory)]) == 0


async def fencing_token(client):
    async with client.lock("job") as lock:
        return lock.fencing


@pytest.mark.parametrize("clock", [0, 1_800_000_000 * 10**9])
@pytest.mark.parametrize("known", [0, MARGIN, 2**52])
def test_recovered_revision_is_far_ahead_for_any_clock_value(monkeypatch, clock, known):
    monkeypatch.setattr("time.time_ns", lambda: clock)

    assert known + MARGIN <= above_lost_numbers(known) < 2**53


# --- Node


@pytest.mark.slow
def test_a_client_that_outlives_the_cluster_gets_higher_tokens_and_loses_its_watch(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            *lost, behind = await three(stack, tmp_path)
            client = await stack.enter_async_context(node("client", join=[where(behind)]))
            await behind.put("first", b"")
            await behind.get("first")
            address = where(behind)
            await behind.close()
            watch = client.watch_all("watched/")
            for number in range(20):
                await client.put(f"watched/{number}", b"")
                await anext(watch)
            before = await fencing_token(client)
            for server in lost:
                await server.close()

            assert main(["store", "recover", str(tmp_path / "n3")]) == 0
            recovered = node("n3", tmp_path, expect=3, bind=address, join=[where(client)])
            await stack.enter_async_context(recovered)

            assert await recovered.get("first")
            with pytest.raises(shoal.WatchLost):
                await anext(watch)
            assert await fencing_token(client) > before
            watch = client.watch_all()
            assert (await anext(watch)).key == "first"
            await client.put("new", b"")
            while (await anext(watch)).key != "new":
                pass

    play(story)


@pytest.mark.slow
def test_recovering_twice_from_the_same_copy_does_not_repeat_tokens(tmp_path):
    tokens = []

    async def story():
        async with node("n1", tmp_path) as server:
            tokens.extend([await fencing_token(server) for _ in range(3)])

    play(story)
    shutil.copytree(tmp_path / "n1", tmp_path / "copy")
    for _ in range(2):
        play(story)
        recover_from(tmp_path / "copy", tmp_path / "n1")
    play(story)

    assert tokens == sorted(set(tokens))


@pytest.mark.slow
def test_an_import_advances_fencing_tokens(tmp_path):
    backup = tmp_path / "backup.json"
    backup.write_text('[{"key": "a", "value": "MQ=="}]')
    tokens = []

    for imports in (True, False):
        server = node("n1", tmp_path)
        with asyncio.Runner() as runner:  # the command runs its own event loop
            runner.run(server.start())
            try:
                assert (
                    not imports or main(["kv", "import", str(backup), "--at", where(server)]) == 0
                )
                assert runner.run(server.get("a")).value == b"1"
                tokens.append(runner.run(fencing_token(server)))
            finally:
                runner.run(server.close())

    assert MARGIN < tokens[0] < tokens[1]


# --- the servers


@contextmanager
def losing_writes(server, directory, copy):
    """Run a block whose writes the server loses, because it is recovered from an older copy."""
    server.stop()
    shutil.copytree(directory, copy)
    server.start()
    yield
    server.stop()
    recover_from(copy, directory)
    server.start()


def resume_watch(etcd, revision):
    """Return the first response after the creation of a watch that resumes after a revision."""
    create = pb.WatchCreateRequest(key=b"key", start_revision=revision + 1)
    responses = etcd.stream("Watch/Watch", [pb.WatchRequest(create_request=create)])
    try:
        return next(each for each in responses if each.canceled or not each.created)
    finally:
        responses.cancel()


def issue(etcd):
    """Return a new revision and new lease IDs."""
    revisions = [etcd("KV/Put", key=b"key").header.revision for _ in range(5)]
    return revisions[-1], {etcd("Lease/LeaseGrant", TTL=60).ID for _ in range(10)}


@pytest.mark.slow
def test_etcd_revisions_and_lease_ids_continue_after_a_recovery(tmp_path):
    with shoal.etcd.testing.server(data_dir=tmp_path / "data") as server:
        etcd = Client(server, waits=True)
        etcd("KV/Put", key=b"kept")
        with losing_writes(server, tmp_path / "data", tmp_path / "copy"):
            revision, leases = issue(etcd)

        found = etcd("KV/Range", key=b"kept")
        assert found.count == 1
        assert found.header.revision > revision
        assert resume_watch(etcd, revision).compact_revision > revision
        later, new_leases = issue(etcd)
        assert leases.isdisjoint(new_leases)
        assert resume_watch(etcd, found.header.revision).events[0].kv.mod_revision == later - 4
        etcd.channel.close()


def save(server, file):
    with urlopen(f"{server.url}/v3/maintenance/snapshot", b"{}", timeout=20) as parts:
        blobs = [json.loads(part)["result"].get("blob", "") for part in parts]
    file.write_bytes(b"".join(map(base64.b64decode, blobs)))


def restore(server, directory, file, *flags):
    server.stop()
    shutil.rmtree(directory)
    assert main(["etcd", "restore", str(file), "--data-dir", str(directory), *flags]) == 0
    server.start()


@pytest.mark.slow
def test_an_etcd_restore_keeps_revisions_unless_bumped_and_never_reuses_lease_ids(tmp_path):
    with shoal.etcd.testing.server(data_dir=tmp_path / "data") as server:
        etcd, backup = Client(server, waits=True), tmp_path / "backup"
        save(server, backup)  # without any key
        revision, leases = issue(etcd)

        restore(server, tmp_path / "data", backup)
        again, new_leases = issue(etcd)
        assert again == revision
        assert leases.isdisjoint(new_leases)

        save(server, backup)
        restore(server, tmp_path / "data", backup, "--bump-revision=1000", "--mark-compacted")
        save(server, backup)  # no key has the bumped revision
        restore(server, tmp_path / "data", backup)
        assert etcd("KV/Range", key=b"key").header.revision == revision + 1000
        assert resume_watch(etcd, revision + 7).compact_revision == revision + 1000
        assert issue(etcd)[1].isdisjoint(leases | new_leases)
        etcd.channel.close()


@pytest.mark.parametrize("kind", [kind for kind in DAMAGE if kind not in ("deleted", "older copy")])
def test_an_etcd_server_refuses_a_restored_state_that_was_damaged(tmp_path, kind):
    backup = tmp_path / "backup"
    backup.write_bytes(gzip.decompress(SNAPSHOT.read_bytes()))
    prepare(backup, tmp_path / "data")
    assert read_prepared(tmp_path / "data")
    damage(tmp_path / "data" / "restore", kind)

    with pytest.raises(shoal.CannotStart, match=r"restore is damaged.* again"):
        read_prepared(tmp_path / "data")


@pytest.mark.parametrize(
    "flags", [["--bump-revision=5"], ["--mark-compacted"], ["--bump-revision=-1"]]
)
def test_etcd_restore_rejects_incomplete_flags(tmp_path, capsys, flags):
    assert main(["etcd", "restore", "backup", "--data-dir", str(tmp_path), *flags]) == 2
    assert "--bump-revision" in capsys.readouterr().err


@pytest.mark.slow
def test_zxids_continue_and_sessions_expire_after_a_recovery(tmp_path):
    with shoal.zookeeper.testing.server(dataDir=tmp_path / "data") as server:
        retry = {"max_tries": 200, "max_delay": 0.2}
        client = KazooClient(str(server), connection_retry=retry, command_retry=retry)
        client.start(20)
        try:
            client.create("/ephemeral", ephemeral=True)
            client.create("/kept")
            session, states = client.client_id[0], []
            client.add_listener(states.append)
            with losing_writes(server, tmp_path / "data", tmp_path / "copy"):
                zxids = [client.retry(client.set, "/kept", b"").mzxid for _ in range(20)]

            assert client.retry(client.set, "/kept", b"").mzxid > max(zxids)
            assert "LOST" in states
            assert client.client_id[0] > session
            assert client.exists("/ephemeral") is None
        finally:
            client.stop()
            client.close()


@pytest.mark.slow
def test_consul_indexes_continue_and_blocking_queries_return_after_a_recovery(tmp_path):
    running = partial(shoal.consul.testing.server, dev_mode=False, data_dir=tmp_path / "data")

    def call(server, path, data=None):
        request = Request(f"{server.url}/v1/kv/{path}", data, method="PUT" if data else "GET")
        with urlopen(request, timeout=20) as response:
            return response.read(), int(response.headers.get("X-Consul-Index", 0))

    with running() as server:
        call(server, "key", b"kept")
    shutil.copytree(tmp_path / "data", tmp_path / "copy")
    with running() as server:
        call(server, "key", b"lost")
        _, before = call(server, "key")
    recover_from(tmp_path / "copy", tmp_path / "data")

    with running() as server:
        value, index = call(server, f"key?raw&index={before}&wait=5m")
        assert (value, index > before) == (b"kept", True)
        call(server, "key", b"new")
        value, later = call(server, f"key?raw&index={index}&wait=5m")
        assert (value, later > index) == (b"new", True)


@pytest.mark.slow
def test_a_client_stops_renewing_its_lease_in_a_restored_etcd(tmp_path):
    async def story(server):
        async with shoal.connect(f"etcd://{server}") as client:
            await (held := client.lock("held", ttl=6)).acquire()
            async with client.lock("released", ttl=6):
                await asyncio.to_thread(save, server, tmp_path / "backup")
            await asyncio.to_thread(restore, server, tmp_path / "data", tmp_path / "backup")

            async with client.lock("released", timeout=30):
                assert not held.is_held

    with shoal.etcd.testing.server(data_dir=tmp_path / "data") as server:
        play(partial(story, server))
