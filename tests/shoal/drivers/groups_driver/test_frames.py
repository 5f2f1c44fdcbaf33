"""Transports that limit the size of a frame, or lose one."""

import asyncio
from itertools import count

import pytest

from raft import Config
from raft.groups.monitoring.heartbeats import HEARTBEAT_PREFIX
from raft.statemachine import Settings
from raft.statemachine.replicated.state import ENTRY_OVERHEAD
from tests.support.groups_drivers import ABC, Hosts
from tests.support.raft_drivers import Disk, Versioned, value, virtual

pytestmark = pytest.mark.slow


class Journal:
    value = b""

    def apply(self, index, command):
        self.value += command

    def snapshot(self):
        return self.value

    def restore(self, data):
        self.value = data


@virtual
@pytest.mark.parametrize("limit", [pytest.param(1000, marks=pytest.mark.smoke), 60_000])
async def test_every_frame_fits_the_lowered_limits(cluster, limit):
    config = Config(payload_size_max=limit, append_size_max=limit)
    groups = [f"{number}".ljust(200, "g") for number in range(8)]
    async with Hosts(Journal, names="abcd", groups=groups, config=config) as hosts:
        first, command = groups[0], bytes(limit // 5)
        for name in "ab":  # The follower forwards its commands.
            await asyncio.gather(*(hosts[name].submit(group, command) for group in groups))
            await asyncio.gather(*(hosts[name].submit(first, command) for _ in range(50)))
            await hosts[name].submit(first, bytes(limit - ENTRY_OVERHEAD))
        await hosts["a"].create("copy", ABC, state=await hosts["a"].backup(first))
        await hosts.restart("a")
        await asyncio.gather(*(hosts["b"].move(group, "c", "d") for group in groups))
        assert await hosts.values(first, "abd") == await hosts.values("copy")
        await asyncio.gather(*(hosts["b"].drop(group, generation=1) for group in groups))

        assert limit < max(map(len, hosts.frames)) < limit + 1024


async def lose_a_disk(hosts):
    await hosts.kill("c")
    hosts.disks["c"] = Disk()
    await hosts.start("c")


async def repair(host):
    assert await host.repair("c") == {}


async def restore(host):
    await host.create("g", ABC, generation=2, state=await host.backup("g"))


#: Each operation, and the hosts of the group afterwards.
OPERATIONS = {
    "read": (lambda host: host.read("g", value), "abc"),
    "submit": (lambda host: host.submit("g", b"0"), "abc"),
    "transfer": (lambda host: host.transfer("g", "c"), "abc"),
    "hold": (lambda host: host.hold_versions(True), "abc"),
    "create": (lambda host: host.create("h", ABC), "abc"),
    "restore": (restore, "abc"),
    "add": (lambda host: host.add_replica("g", "d"), "abcd"),
    "remove": (lambda host: host.remove_replica("g", "c"), "ab"),
    "move": (lambda host: host.move("g", "a", "d"), "bcd"),
    "restart": (lambda host: host.stop(), "abc"),
    "repair": (repair, "abc"),
    "drop": (lambda host: host.drop("g", generation=1), ""),
}


async def run_with_loss(operation, caller, lost):
    """Lose the frame with the number `lost`, and return whether there were that many."""
    call, members = OPERATIONS[operation]
    async with Hosts(Versioned, names="abcd", settings=Settings(membership_timeout=15)) as hosts:
        await hosts["a"].submit("g", b"5")
        if operation == "repair":
            await lose_a_disk(hosts)
        await asyncio.sleep(3.3)
        numbers = count()
        hosts.loses = lambda _, data: (
            not data.startswith(HEARTBEAT_PREFIX) and next(numbers) == lost
        )
        await asyncio.wait_for(call(hosts[caller]), {"read": 1, "submit": 2}.get(operation, 15))
        if operation == "restart":
            await hosts.restart(caller)
        await asyncio.sleep(5)
        has_lost, hosts.loses = next(numbers) > lost, lambda *_: False
        groups = {name: each for name in "abcd" if (each := hosts[name].status().groups.get("g"))}

        assert {name: "".join(each.hosts) for name, each in groups.items()} == dict.fromkeys(
            members, members
        )
        assert len({(each.applied_index, each.leader) for each in groups.values()}) <= 1
        assert await hosts.values(names=members) == [5] * len(members)
        return has_lost


@virtual
@pytest.mark.parametrize("caller", "ab")
@pytest.mark.parametrize(
    "operation",
    [
        pytest.param(it, marks=pytest.mark.smoke if it == "read" else pytest.mark.simulation)
        for it in OPERATIONS
    ],
)
async def test_an_operation_on_an_idle_group_survives_the_loss_of_any_frame(
    cluster, operation, caller
):
    lost = 0
    while await run_with_loss(operation, caller, lost):
        lost += 1

    assert lost >= 2
