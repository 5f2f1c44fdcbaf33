"""A `RaftDriver` warns if its `initial` has names that its cluster has never had."""

import pytest

from raft import Config
from tests.support.raft_drivers import NAMES, Servers, virtual

pytestmark = pytest.mark.slow


def about_initial(caplog):
    return [text for text in caplog.messages if "`initial` is ignored" in text]


async def restart(servers, name, **options):
    await servers.stop(name)
    await (await servers.start(name, **options)).ready()


@pytest.mark.parametrize(("first", "added"), [("a", ["b", "c"]), ("abc", ["d"])])
@virtual
async def test_a_longer_list_causes_one_warning(cluster, caplog, first, added):
    async with Servers(initial=[*first]) as servers:
        for name in first:
            await servers.start(name)
        await servers["a"].submit(b"1")
        await restart(servers, "a", initial=[*first, *added])

    (warning,) = about_initial(caplog)
    assert warning == (
        f"a: `initial` is ignored, because the storage has a log; it lacks {added}: a new server"
        " needs `add_server`, and must not have `initial`"
    )


@virtual
async def test_a_first_start_and_a_restart_before_the_first_election_are_silent(cluster, caplog):
    async with Servers() as servers:
        await servers.start("a")
        await servers.stop("a")
        await servers.form()
        await restart(servers, "a")

    assert about_initial(caplog) == []


@virtual
async def test_a_join_is_silent_with_the_old_list_and_with_the_new_one(cluster, caplog):
    async with Servers() as servers:
        await servers.form()
        await servers.start("d", initial=())
        await servers["a"].add_server("d")
        await servers["d"].ready()
        await restart(servers, "a")
        await restart(servers, "d", initial=())
        for name in "bd":
            await restart(servers, name, initial=[*NAMES, "d"])

    assert about_initial(caplog) == []


@pytest.mark.parametrize("reuse_ids", [False, True])
@virtual
async def test_a_removed_server_may_stay_in_the_list(cluster, caplog, reuse_ids):
    async with Servers(config=Config(reuse_ids=reuse_ids)) as servers:
        leader, follower, removed = await servers.form()
        await servers[leader].remove_server(removed)
        await servers.stop(removed)
        for name in follower, leader:
            await restart(servers, name)

    assert about_initial(caplog) == []


@virtual
async def test_a_restore_on_other_servers_is_silent(cluster, caplog):
    async with Servers() as servers:
        await servers.form()
        await servers["a"].submit(b"5")
        backup = await servers["a"].backup()
    async with Servers(initial=["a", "x"]) as servers:
        for name in "ax":
            await servers.start(name, backup=lambda: backup)
        assert await servers["x"].query(b"1") == 5
        await restart(servers, "a")

    assert about_initial(caplog) == []
