"""Lost and copied data directories, with real nodes and `shoal store`."""

from __future__ import annotations

import asyncio
import shutil
import threading
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest

import shoal
from shoal import Node
from shoal.command.main import main
from shoal.disk.log_directory import Directory
from shoal.testing import Cluster
from shoal.testing.runner.decorator import play as play_simulated
from shoal.testing.sim.fault_plan import KINDS, Fault, FaultKind, Start
from shoal.testing.sim.host import Host
from shoal.testing.sim.world import World
from tests.support.full_disk import TOO_MUCH, limit_disk
from tests.support.nodes import leads, node, play, three, where

pytestmark = pytest.mark.real_time


def found(path: Path) -> None:
    """Have n1, n2 and n3 found a store with the key `config`, and stop them."""

    async def story() -> None:
        async with AsyncExitStack() as stack:
            nodes = await three(stack, path)
            await nodes[2].put("config", b"v1")
            for each in nodes:
                assert await each.get("config")  # all have it, not just a majority

    play(story)


async def until(condition: Callable[[], bool], witness: Node) -> None:
    """Wait until a condition holds, as members change and the store takes writes."""
    while not condition():
        await witness.put("beat", b"")


@pytest.mark.slow
def test_a_store_is_recovered_from_one_disk(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    found(tmp_path)
    assert main(["store", "show", str(tmp_path / "n2")]) == 0
    assert "has the entries up to" in capsys.readouterr().out

    assert main(["store", "recover", str(tmp_path / "n1")]) == 0
    assert "Writes that only other servers had are lost" in capsys.readouterr().out
    shutil.rmtree(tmp_path / "n2")

    async def story() -> None:
        async with node("n1", tmp_path, expect=3) as one:
            assert (await one.get("config")).value == b"v1"  # type: ignore[union-attr]
            # An empty disk joins, and one of the old cluster stays out.
            async with (
                node("n2", tmp_path, expect=3, join=[where(one)]) as two,
                node("n3", tmp_path, expect=3, join=[where(one)]) as three,
            ):
                store = one.machine.store
                assert store is not None
                await until(lambda: len(store.raft.configuration.voters) == 2, one)
                assert two.machine.cluster == one.machine.cluster != three.machine.cluster

    play(story)


async def read_once(name: str, address: str, *others: str) -> None:
    async with Node(name, directory=name, bind=address, join=others, expect=3) as one:
        if await one.get("config") is None:
            await one.put("config", b"v1")
        print("reads it")
        await asyncio.Event().wait()


@pytest.mark.slow
def test_a_store_at_rest_survives_a_power_cut_after_its_voters_have_changed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A disk may then be lost on a different server than the one in the change."""

    def cut_power(world: World, lost: Host, seconds: float, start: Start) -> None:
        for host in world.programs():
            world.kill(host)
            world.later(seconds, start, host)
        lost.lose_disk()

    faults = [Fault(10.0, "disk", "n2", 1.0), Fault(40.0, "power", "n1", 1.0)]
    monkeypatch.setitem(
        KINDS, "power", FaultKind("{host} loses its disk as all lose power", cut_power, (1, 1))
    )
    monkeypatch.setattr("shoal.testing.runner.decorator.plan", lambda *_: faults)

    async def test(cluster: Cluster) -> None:
        await cluster.run(read_once, virtual_minutes=1.5)

    story = play_simulated(test, 1, ("n1", "n2", "n3")).story
    reading = {host for at, host, what in story if at > 40.0 and what == "prints reads it"}
    assert reading == {"n1", "n2", "n3"}


@pytest.mark.slow
def test_only_a_disk_that_needs_it_is_recovered(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:
            await one.put("config", b"v1")
            assert main(["store", "recover", str(tmp_path / "n1")]) == 1
            assert "in use" in capsys.readouterr().err

    play(story)
    assert main(["store", "recover", str(tmp_path / "n1")]) == 1
    assert "no recovery is needed" in capsys.readouterr().err
    assert main(["store", "recover", str(tmp_path)]) == 1
    assert "has no store" in capsys.readouterr().err


@pytest.mark.slow
def test_a_server_on_a_copied_directory_refuses_to_serve(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as first:
            await first.put("config", b"v1")
        shutil.copytree(tmp_path / "n1", tmp_path / "copy")
        async with node("n1", tmp_path) as one, node("copy", tmp_path, join=[where(one)]) as copy:
            with pytest.raises(shoal.StoreRefused, match="n1 runs on a copy"):
                await until(lambda: False, copy)
            await one.put("config", b"v2")

    play(story)
    assert "copy: n1 runs on a copy of this data directory" in caplog.text


@pytest.mark.slow
def test_a_server_whose_disk_was_full_comes_back(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    full = limit_disk(monkeypatch, Directory)
    monkeypatch.setattr("shoal.runtime.node.core.ROOM_INTERVAL", 0.05)

    async def story() -> None:
        async with node("n1", tmp_path) as one:
            first = await one.put("config", b"v1")
            with pytest.raises(shoal.OutcomeUnknown, match="No space left"):
                await one.put("config", TOO_MUCH)
            await asyncio.sleep(0.2)  # it tries in vain
            with pytest.raises(shoal.NotRunning, match="No space left"):
                await one.get("config")

            full.clear()
            entry = None
            while entry is None:
                with suppress(shoal.NotRunning):
                    entry = await one.get("config")
                await asyncio.sleep(0.05)
            assert entry == first
            assert "the server has restarted" in caplog.text

    play(story)


@pytest.mark.slow
def test_a_server_can_be_closed_while_its_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:
            await one.put("config", b"v1")
            limit_disk(monkeypatch, Directory)
            with pytest.raises(shoal.OutcomeUnknown):
                await one.put("config", TOO_MUCH)

    play(story)


@pytest.mark.slow
def test_a_leader_whose_disk_hangs_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sync, hanging, repaired = Directory.sync, [], threading.Event()

    def sync_or_hang(directory: Directory, name: str) -> None:
        if directory._path.parent.name in hanging:
            repaired.wait()
        sync(directory, name)

    monkeypatch.setattr(Directory, "sync", sync_or_hang)

    async def story() -> None:
        async with AsyncExitStack() as stack:
            nodes = await three(stack, tmp_path)
            stack.callback(repaired.set)
            await nodes[0].put("config", b"v1")
            leader = next(each for each in nodes if leads(each))
            other = next(each for each in nodes if each is not leader)
            hanging.append(leader.name)

            await other.put("config", b"v2")

            assert not leads(leader)
            assert (await other.get("config")).version == 2
            await leader.put("own", b"through the next leader")
            repaired.set()
            assert (await leader.get("config")).value == b"v2"

    play(story)


def test_the_servers_raft_has_the_id_of_their_cluster(tmp_path: Path) -> None:
    async def story() -> None:
        async with node("n1", tmp_path) as one:
            await one.put("config", b"v1")
            assert one.machine.store.raft.cluster_id == one.machine.cluster != ""

    play(story)
