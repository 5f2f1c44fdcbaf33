"""The steps of the recovery guide and its rare cases, on a `RaftDriver` in virtual time."""

import asyncio
from contextlib import suppress

import pytest

from raft.statemachine import Settings
from tests.support.raft_drivers import NAMES, Servers, Total, virtual

pytestmark = pytest.mark.slow


class Digested(Total):
    state_digest = Total.snapshot


async def stop(servers, *names):
    for name in names:
        await servers.stop(name)
        servers.alive.pop(name, None)
    servers.publish()


async def restored_value(servers, survivor):
    backup = await servers[survivor].backup(local=True)
    await stop(servers, *NAMES)
    servers.disks.clear()
    servers.cut.clear()
    servers.options["backup"] = lambda: backup
    await servers.form()
    return await servers["a"].query(b"1")


@virtual
async def test_a_wrong_majority_is_replaced_from_the_diverged_server(cluster):
    async with Servers(Digested, discovered=True, settings=Settings(digest_interval=1)) as servers:
        await servers.form()
        await servers["c"].submit(b"100")
        await asyncio.sleep(1)
        servers.applications["a"].value = servers.applications["b"].value = 0
        await asyncio.sleep(8)
        assert "differs" in servers["c"].why_not_ready()
        await servers["a"].submit(b"1")
        await asyncio.sleep(1)

        assert await restored_value(servers, "c") == 101


@virtual
async def test_the_survivor_with_the_highest_last_term_has_the_acknowledged_writes(cluster):
    async with Servers(discovered=True) as servers:
        deposed, survivor, lost = await servers.form()
        await servers[deposed].submit(b"1")
        servers.cut.add(deposed)
        with suppress(TimeoutError):
            await asyncio.wait_for(asyncio.gather(*map(servers[deposed].submit, [b"0"] * 20)), 5)
        await servers[survivor].submit(b"100")
        await stop(servers, lost)
        statuses = [servers[name].status() for name in (deposed, survivor)]
        assert statuses[0].last_index > statuses[1].last_index

        best = max(statuses, key=lambda each: (each.last_term, each.last_index))
        assert await restored_value(servers, best.name) == 101


@virtual
async def test_old_servers_that_return_join_the_restored_cluster_once_emptied(cluster):
    async with Servers(discovered=True) as servers:
        await servers.form()
        backup = await servers["a"].backup()
        await stop(servers, *NAMES)
        del servers.disks["a"]
        await (await servers.start("a", expect=1, backup=lambda: backup)).submit(b"5")
        for name in "bc":
            await servers.start(name)
        await asyncio.sleep(5)
        assert "'b' belongs to another cluster" in " ".join(servers["a"].status().problems)

        await stop(servers, *"bc")
        for name in "bc":
            del servers.disks[name]
            await (await servers.start(name, expect=0)).ready()
            assert await servers[name].query(b"1") == 5


@virtual
async def test_without_discovery_a_lost_disk_is_replaced_under_a_new_name(cluster):
    async with Servers() as servers:
        await servers.form()
        await servers["a"].submit(b"5")
        await servers.stop("c")
        await servers.start("d", initial=())
        await servers["a"].remove_server("c")
        await servers["a"].add_server("d")
        await servers.stop("a")
        await asyncio.sleep(5)

        assert await servers["d"].query(b"1") == 5
        assert servers["d"].status().voters == ("a", "b", "d")
