"""`shoal store backup`, `restore` and `snapshot`, and the warning of `shoal kv export`."""

from __future__ import annotations

import asyncio
import gzip
import io
import os
import pty
import subprocess
import sys
from contextlib import AsyncExitStack
from dataclasses import dataclass
from hashlib import sha256

import pytest

import shoal
from raft import Configuration, Snapshot
from shoal.command.main import main
from shoal.runtime.node.admin import backups
from shoal.runtime.node.admin.backup_file import read_backup
from shoal.runtime.node.admin.errors import TryAgain
from shoal.runtime.node.state.replica import Replica
from tests.support.admin import _no_signal_handlers, cluster, is_ready, store  # noqa: F401
from tests.support.nodes import node, play, where
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

SHOAL = [sys.executable, "-m", "shoal"]


@dataclass
class Ledger:
    balance: int = 0

    @shoal.writes
    def add(self, amount: int) -> int:
        self.balance += amount
        return self.balance


OBJECTS = {"replicated": {"ledger": Ledger}}


def small_backup():
    """Return a backup of format 1, which every later release must read."""
    data = Replica().snapshot()
    header = b'{"format":1,"cluster":"c","release":"0","created":"","index":3,"term":2,"size":%d}'
    body = b"shoal backup\n" + header % len(data) + b"\n" + data
    return body + sha256(body).digest()


async def run(*words, **options):

    return await asyncio.to_thread(
        subprocess.run, [*SHOAL, *words], check=False, capture_output=True, **options
    )


def test_a_restored_cluster_has_all_state_and_higher_fencing_tokens(tmp_path):
    file, large = str(tmp_path / "backup"), os.urandom(400_000)

    async def story():
        async with AsyncExitStack() as stack:
            first, second, _ = await cluster(stack, tmp_path / "old", 3, **OBJECTS)
            await first.replicated("ledger", Ledger).call(Ledger.add, 100)
            await first.queue("jobs").put(b"job")
            for number in range(4):
                await first.put(f"large/{number}", large)
            assert await store(second, "backup", file) == 0
            for _ in range(100):
                await first.put("late", b"lost")
            async with first.lock("lock") as hold:
                fencing = hold.fencing

        assert main(["store", "restore", file, str(tmp_path / "m1"), "--name", "m1"]) == 0

        async with node("m1", tmp_path, expect=3, **OBJECTS) as one:  # noqa: SIM117
            async with node("m2", tmp_path, expect=3, join=[where(one)], **OBJECTS) as two:
                await until(lambda: is_ready(two))
                await one.transfer_leadership("m2")
                assert await two.replicated("ledger", Ledger).call(Ledger.add, 1) == 101
                assert [entry.value for entry in await two.list("large/")] == [large] * 4
                assert await two.get("late") is None
                async with two.queue("jobs").take() as job:
                    assert job.value == b"job"
                async with two.lock("lock") as hold:
                    assert hold.fencing > fencing

    play(story)


def test_a_backup_stays_consistent_while_writes_and_snapshots_continue(tmp_path, monkeypatch):
    monkeypatch.setattr(backups, "PART_BYTES", 1000)

    async def story():
        async with node("n1", tmp_path) as one:
            await one.put("key", b"old" * 5000)
            file, loop, changes = io.BytesIO(), asyncio.get_running_loop(), []
            write = file.write

            async def change():
                await one.put("key", os.urandom(15_000))
                await one.take_snapshot()

            def write_slowly(data):
                if file.tell() and len(changes) < 3:
                    changes.append(asyncio.run_coroutine_threadsafe(change(), loop).result())
                write(data)

            file.write = write_slowly
            await one._backend.administer(lambda admin: admin.backup(file, lambda *_: None))

        replica = Replica()
        replica.restore(bytes(read_backup(io.BytesIO(file.getvalue()), "backup")[1]))
        assert (len(changes), replica.store.get("key").value) == (3, b"old" * 5000)

    play(story)


def test_a_backup_streams_through_pipes_and_shows_progress_on_a_terminal(tmp_path):
    async def story():
        async with node("n1", tmp_path) as one:
            await one.put("key", b"value")
            primary, terminal = pty.openpty()
            program = (
                "import sys, shoal.base.process.terminal as t; t.PROGRESS_DELAY = 0;"
                "from shoal.command.main import main; sys.exit(main())"
            )
            words = [sys.executable, "-c", program, "store", "backup", "-", "--at", where(one)]
            data = await asyncio.to_thread(subprocess.check_output, words, stderr=terminal)
            assert b"\rbackup: 0.0 MiB of 0.0 MiB" in os.read(primary, 4096)
            os.close(primary)
            os.close(terminal)

        assert (await run("store", "restore", "-", tmp_path / "m1", input=data)).returncode == 0
        async with node("m1", tmp_path) as restored:
            assert (await restored.get("key")).value == b"value"

    play(story)


def test_a_failed_backup_keeps_the_previous_file(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            first, second = await cluster(stack, tmp_path, 2)
            await first.close()
            (folder := tmp_path / "backups").mkdir()
            (folder / "last").write_bytes(b"previous")

            assert await store(second, "backup", str(folder / "last"), "--timeout", "1") == 1

            assert [path.read_bytes() for path in folder.iterdir()] == [b"previous"]

    play(story)


def test_every_truncation_and_every_changed_byte_is_refused():
    whole = small_backup()
    assert read_backup(io.BytesIO(whole), "file")[0].index == 3
    for at in range(len(whole)):
        for data in (whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            with pytest.raises(shoal.Refused):
                read_backup(io.BytesIO(data), "file")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (lambda data: data[:-5], "lacks the last 5 bytes"),
        (lambda data: data + b"\n", "checksum does not match"),
        (lambda data: data.replace(b"\n", b"\r\n"), "converted as text"),
        (lambda data: data.replace(b'"format":1', b'"format":2'), "later release"),
        (gzip.compress, "compressed"),
        (lambda _: b"[]\n", "shoal kv import"),
        (lambda _: b"", "is empty"),
    ],
)
def test_restore_names_the_damage_and_creates_nothing(tmp_path, capsys, change, message):
    (tmp_path / "backup").write_bytes(change(small_backup()))

    assert main(["store", "restore", str(tmp_path / "backup"), str(tmp_path / "data")]) == 1

    assert message in capsys.readouterr().err
    assert not (tmp_path / "data").exists()


def test_restore_replaces_an_interrupted_restore_but_never_a_store(tmp_path, capsys):
    (tmp_path / "backup").write_bytes(small_backup())
    (tmp_path / "store.restoring").mkdir()
    (tmp_path / "store.restoring/00000001.wal").write_bytes(b"partial")
    words = ["store", "restore", str(tmp_path / "backup"), str(tmp_path)]

    assert main(words) == 0
    before = (tmp_path / "store/cluster").read_bytes()
    assert main(words) == 1

    assert "already has a store" in capsys.readouterr().err
    assert (tmp_path / "store/cluster").read_bytes() == before


def test_a_server_holds_few_snapshots_and_abandons_idle_backups(monkeypatch):
    monkeypatch.setattr(backups, "IDLE_TIMEOUT", 0)

    def snapshot(index):
        return Snapshot(index, 1, Configuration(voters=["a"]), 1, b"state %d" % index)

    async def story():
        held = backups.Backups()
        held.begin("a", "cluster", snapshot(1))
        held.begin("b", "cluster", snapshot(2))
        with pytest.raises(TryAgain):
            held.begin("c", "cluster", snapshot(3))
        await asyncio.sleep(0.001)  # later than the timers
        with pytest.raises(shoal.Refused, match="run the backup again"):
            held.read("a", 0)

    play(story)


def test_snapshot_reaches_every_server_and_names_those_that_fail(tmp_path, capsys):
    async def story():
        async with AsyncExitStack() as stack:
            first, second, third = await cluster(stack, tmp_path, 3)
            await first.put("key", b"value")

            indexes = await second.take_snapshot()

            for each in (first, second, third):
                assert each.machine.store.raft.snapshot.index >= indexes[each.name] > 0
            await third.close()
            assert await store(first, "snapshot", second.name) == 0
            assert await store(first, "snapshot") == 1
            assert f"no snapshot of {third.name}" in capsys.readouterr().err

    play(story)


def test_export_warns_that_it_omits_objects(tmp_path):
    async def story():
        async with node("n1", tmp_path, **OBJECTS) as one:
            await one.replicated("ledger", Ledger).call(Ledger.add, 100)

            done = await run("kv", "export", "--at", where(one))

        assert (done.returncode, done.stdout.strip()) == (0, b"[]")
        assert b"not exported (use `shoal store backup`): ledger" in done.stderr

    play(story)


def test_a_stale_backup_needs_no_quorum_and_says_so(tmp_path, capsys):
    file = str(tmp_path / "backup")

    async def story():
        async with AsyncExitStack() as stack:
            last, *others = await cluster(stack, tmp_path / "old", 3, **OBJECTS)
            await last.replicated("ledger", Ledger).call(Ledger.add, 100)
            await last.put("key", b"value")
            await until(lambda: last.get("key", stale=True))
            for each in others:
                await each.close()
            await until(lambda: last.inspect(lambda core: core.machine.store.raft.leader is None))

            assert await store(last, "backup", file, "--timeout", "1") == 1
            assert "without a quorum, pass --stale" in capsys.readouterr().err
            assert await store(last, "backup", file, "--stale") == 0
            assert f"no quorum confirmed the state of {last.name}" in capsys.readouterr().err

        words = ["store", "restore", file, str(tmp_path / "new"), "--name", "new"]
        assert await asyncio.to_thread(main, words) == 0
        assert "may be stale" in capsys.readouterr().out
        async with shoal.Node(
            "new", directory=tmp_path / "new", bind="127.0.0.1:0", **OBJECTS
        ) as new:
            assert (await new.get("key")).value == b"value"
            assert await new.replicated("ledger", Ledger).call(Ledger.add, 1) == 101

    play(story)
