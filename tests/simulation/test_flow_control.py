"""Random runs bound the time and the traffic of transfers, and notice missing flow control."""

import asyncio
import re
from random import Random

import pytest

import shoal
from memberlist.state import transfers
from raft.groups.changes.transfers import MoveQueue, SnapshotQueue
from raft.server import progress, snapshot_sending, window
from raft.testing import GroupChaos
from shoal.testing.runner.decorator import play
from tests.memberlist.state_pool import play_transfers

pytestmark = pytest.mark.simulation


def test_member_state_crosses_random_links(seed):
    play_transfers(Random(seed))


def send_whole_states(patch):
    patch.setattr(transfers._Source, "piece", property(lambda _: 1 << 30, lambda *_: None))
    patch.setattr(transfers, "TRANSFERS_MAX", 1000)


def send_whole_states_without_backoff(patch):
    send_whole_states(patch)
    patch.setattr(transfers, "BACKOFF_MAX", 1)


def finds(run, seeds, pattern):
    """Return whether a run fails with a message that matches `pattern`."""
    for seed in seeds:
        try:
            run(seed)
        except AssertionError as error:
            print(f"seed {seed}: {error}")
            if re.search(pattern, str(error)):
                return True
    return False


@pytest.mark.parametrize("plant", [send_whole_states, send_whole_states_without_backoff])
def test_random_runs_find_member_state_without_flow_control(plant, monkeypatch):
    plant(monkeypatch)

    assert finds(lambda seed: play_transfers(Random(seed)), range(30), "^progress")


def remove_the_window(patch):
    patch.setattr(
        window.Window, "size", property(lambda _: 1 << 40, lambda *_: None), raising=False
    )


def remove_all_flow_control(patch):
    remove_the_window(patch)
    patch.setattr(snapshot_sending, "BACKOFF_MAX", 1)
    patch.setattr(progress.Progress, "round_before_data", property(lambda _: 0, lambda *_: None))
    patch.setattr(SnapshotQueue, "_has_room", lambda *_: True)
    patch.setattr(MoveQueue, "has_room", lambda *_: True)


def test_random_runs_find_moves_without_flow_control(monkeypatch):
    remove_all_flow_control(monkeypatch)

    several_moves = r"[2-9] move requests|method='move'"
    assert finds(lambda seed: GroupChaos(seed).play(0), range(0, 400, 4), several_moves)


def test_nodes_catch_up_over_a_slow_link_after_random_faults(seed):
    nodes, size, rate = {}, 10_000, 125_000

    async def write(name, address, *others):
        async with shoal.Node(name, directory="data", bind=address, join=others, expect=3) as node:
            nodes[name] = node
            while True:
                await node.put(name, Random(name).randbytes(size))
                print("wrote")
                await asyncio.sleep(1.0)

    def applied(name):
        store = nodes[name].machine.store
        return 0 if store is None else store.raft.applied_index

    async def test(cluster):
        cluster.throttle("n1", rate)
        _, link = cluster._world.network.links["n1"]
        calm = []

        def sample():
            try:
                calm.extend((link.bytes, applied("n1")))
            except shoal.NotRunning:  # The last fault has only just ended.
                cluster._world.later(0.5, sample)

        cluster._world.later(40.0, sample)
        await cluster.run(write, virtual_minutes=70 / 60)

        received, useful = link.bytes - calm[0], size * (applied("n1") - calm[1])
        await cluster.check_progress("wrote", timeout=15 + 2 * useful / rate, every_host=True)
        assert applied("n1") >= max(map(applied, nodes)) - 6
        assert received < 2 * useful + 30 * 2000

    play(test, seed, ("n1", "n2", "n3"))
