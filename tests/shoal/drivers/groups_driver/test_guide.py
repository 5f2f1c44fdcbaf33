"""The code of the sharding guide and its reference."""

import asyncio
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from types import ModuleType, SimpleNamespace

import pytest

from raft.statemachine import MemoryStorage
from tests.manual import blocks
from tests.support.groups_drivers import ABC, Hosts, alone
from tests.support.ports import free_port
from tests.support.raft_drivers import value, virtual
from tests.support.serve import ENVIRONMENT

pytestmark = pytest.mark.slow
GUIDE = "how-to/sharding.md"
HOST, SCRIPT, SIMULATION = blocks(GUIDE, "python")
(TOTAL,) = (each for each in blocks("../README.md", "python") if "class Total" in each)


@pytest.fixture
def guide(monkeypatch):
    monkeypatch.setitem(sys.modules, "total", total := ModuleType("total"))
    exec(TOTAL, vars(total))
    names = {"__name__": "guide"}
    (host,) = (it for it in blocks("reference/raft-core.md", "python") if "open_groups" in it)
    exec("\n".join([SIMULATION, *blocks("reference/groups.md", "python"), host]), names)
    return SimpleNamespace(**names)


@pytest.mark.real_time
def test_the_program_runs_and_its_log_can_be_backed_up(guide, tmp_path):
    async def restored(backup):
        async with alone() as host:
            await host.create("copy", ["a"], state=backup)
            return await host.read("copy", value)

    (tmp_path / "total.py").write_text(TOTAL)
    (tmp_path / "host.py").write_text(re.sub(r"700\d", lambda _: str(free_port()), HOST))
    options = {"cwd": tmp_path, "env": ENVIRONMENT | {"KEY": os.urandom(32).hex()}}
    with ExitStack() as stack:
        hosts = [subprocess.Popen([sys.executable, "host.py", name], **options) for name in "bcd"]
        for host in hosts:
            stack.enter_context(host)
            stack.callback(host.kill)
        output = subprocess.check_output([sys.executable, "-c", SCRIPT], timeout=60, **options)
        for host in hosts:
            host.terminate()

        assert [host.wait(60) for host in hosts] == [0, 0, 0]
    assert [output.decode()] == blocks(GUIDE, "text")
    backup = guide.offline_backup(tmp_path / "data/d", "s7", guide.Total())
    assert asyncio.run(restored(backup)) == 5


@virtual
async def test_the_operations(cluster):
    async with Hosts(groups="ghijklmnopqr") as hosts:
        await hosts["a"].submit("g", b"5")
        await asyncio.gather(*(hosts[name].spread_leaders() for name in ABC))
        await asyncio.sleep(3)
        assert set(map(hosts["a"].leader, hosts.groups)) == set(ABC)
        await hosts.kill("c")
        del hosts.disks["c"]
        await hosts.start("c")
        await asyncio.sleep(7)
        await asyncio.gather(*(hosts[name].repair("c") for name in "ab"))
        assert len(hosts["c"].status().groups) == 12
        backup = await hosts["c"].backup("g")
        await hosts["a"].submit("g", b"1")
        await hosts["b"].create("g", ABC, generation=2, state=backup)

        assert await hosts.values() == [5, 5, 5]


@virtual
async def test_groups_stay_idle_beside_a_driver_of_ones_own(cluster, guide):
    async def drive():
        while True:
            groups.pump(now(), lambda to, data: hosts[to].receive(data))
            await asyncio.sleep(0.05)

    now = asyncio.get_running_loop().time
    groups = guide.open_groups("c", MemoryStorage(), now())
    async with Hosts(guide.Total, names="ab", groups=()) as hosts:
        hosts.drivers["c"] = SimpleNamespace(receive=lambda data: groups.receive(data, now()))
        driving = asyncio.create_task(drive())
        groups.create("shard", ABC, now())
        await asyncio.sleep(13)  # The first periodic comparison of digests is over.
        hosts.frames.clear()
        await asyncio.sleep(5)
        assert (hosts["a"].leader("shard"), hosts.problems("a")) == ("c", "")
        assert not any(b"shard" in frame for frame in hosts.frames)
        driving.cancel()
        await asyncio.sleep(8)

        assert hosts["a"].status().unreachable == ("c",)
        assert hosts["a"].leader("shard") in ("a", "b")


@virtual
async def test_the_driver_opens_the_log_of_a_driver_of_ones_own(cluster, guide):
    log = MemoryStorage()
    groups = guide.open_groups("a", log, 0.0)
    groups.create("g", ["a"], 0.0)
    groups["g"].submit(b"5", 0.0)
    for now in range(4):
        groups.pump(now, print)

    async with alone(storage=log) as host:
        assert await host.read("g", value) == 5


def test_the_simulation(guide):
    guide.test_total()
