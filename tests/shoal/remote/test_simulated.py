"""`https://` URLs under `shoal.testing`. The conformance suite also runs there."""

import asyncio
import itertools
import re
import time
from contextlib import suppress

import pytest

import kvstore as kv
import shoal
import shoal.sync
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from shoal.drivers.http import serve_clients
from shoal.testing.runner.decorator import play
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

URL, TLS = "https://store:7103", ("absent-ca.crt", "absent.crt", "absent.key")


async def worker(name):
    async with shoal.connect(URL, tls=TLS) as store:
        for number in itertools.count():
            with suppress(shoal.ShoalError):
                async with store.lock("job") as hold:
                    print("token", hold.fencing)
                    await store.put(f"{name}/{number}", b"")
                    print("stores", f"{name}/{number}")
                    await asyncio.sleep(1)


def blocking_worker(name):
    with shoal.sync.connect(URL, tls=TLS) as store:
        for number in itertools.count():
            with suppress(shoal.ShoalError), store.lock("job") as hold:
                if token := hold.fencing:
                    print("token", token)
                store.put(f"{name}/{number}", b"")
                print("stores", f"{name}/{number}")
                time.sleep(1)


@pytest.mark.simulation
@pytest.mark.parametrize("program", [worker, blocking_worker])
def test_a_correct_program_passes_under_faults(program, seed):
    async def test(cluster):
        await cluster.run(program, virtual_minutes=1.5, arguments=lambda host: (host.name,))
        cluster.check_once(r"token (\d+)")
        await cluster.check_progress("stores", every_host=True)
        await cluster.check_kept(r"stores (\S+)")

    play(test, seed, ["n1", "n2", "n3"])


@pytest.mark.parametrize("kind", ["block", "response", "early pause", "watch"])
def test_a_fault_reaches_the_client(kind):
    async def main():
        store = shoal.connect(URL, tls=TLS)
        async with store, store.lock("job", ttl=8), store.view("") as view:
            for number in range(20):
                with suppress(shoal.OutcomeUnknown):
                    await store.put("key", b"%d" % number)
                await asyncio.sleep(1)
            print("ends with", view["key"].decode())
        await asyncio.Event().wait()

    cluster = simulate(main, Fault(10, kind, "n1", 15.0 if kind == "block" else 2.0), seconds=80)

    assert cluster._world.injected[kind]
    assert list(cluster.found(r"ends with (\d+)")) == ["19"]
    assert any("put('key', b'3')" in str(each.detail) for each in cluster._world.trace.events)


def test_a_write_with_an_unknown_outcome_can_be_lost_or_applied():
    async def main():
        async with shoal.connect(URL, tls=TLS) as store:
            await store.put("first", b"")
            await asyncio.sleep(5)
            with pytest.raises(shoal.OutcomeUnknown):
                await store.put("key", b"")
            await asyncio.sleep(10)
            print("applied" if await store.get("key") else "lost")

    for kind, outcome in ("request", "lost"), ("response", "applied"):
        assert simulate(main, Fault(5, kind, "n1", 4.0), seconds=40).printed == [outcome]


def test_only_stale_reads_lag_and_only_during_the_fault():
    async def main(name):
        async with shoal.connect(URL, tls=TLS) as store:
            while True:
                with suppress(shoal.OutcomeUnknown, shoal.NoAnswer):  # at the server that lags
                    written = await store.increment(name)
                    assert int((await store.get(name)).value) == written
                    print(written - int((await store.get(name, stale=True)).value))
                await asyncio.sleep(1)

    cluster = simulate(main, Fault(5, "lag", "n1", 4.0), hosts=3, seconds=15)

    lagged = [at for at, _, text in cluster.story if re.fullmatch("prints [1-9]", text)]
    assert "3" in cluster.printed
    assert 5 < min(lagged) < max(lagged) < 9.5


async def blocking_holder():
    async with shoal.connect(URL, tls=TLS) as store:
        try:
            async with store.lock("import") as hold:
                await asyncio.sleep(2)
                time.sleep(12)  # noqa: ASYNC251
                print("held" if hold.is_held else "in doubt")
            print("kept")
        except shoal.LockLost:
            print("lost")


@pytest.mark.parametrize(
    ("kind", "printed"),
    [
        (None, ["held", "kept"]),
        ("slow disk", ["in doubt", "kept"]),  # `is_held` cannot wait for the fault's effect.
        ("pause", ["in doubt", "lost"]),
        ("cut", ["in doubt", "lost"]),
    ],
)
def test_a_holder_that_blocks_its_loop_keeps_its_lock_while_its_thread_can_renew(kind, printed):
    faults = [Fault(6.001, kind, "n1", 8.0)] if kind else []  # This time spares the servers.

    assert simulate(blocking_holder, *faults, seconds=25).printed == printed


@pytest.mark.parametrize(("kind", "outcome"), [("block", "kept"), ("pause", "lost")])
def test_a_blocked_process_keeps_its_lock_and_a_paused_one_loses_it(kind, outcome):
    async def main():
        try:
            async with shoal.connect(URL, tls=TLS) as store, store.lock("job"):
                await asyncio.sleep(20)
            print("kept")
        except shoal.LockLost:
            print("lost")

    assert simulate(main, Fault(5.001, kind, "n1", 12.0), seconds=30).printed == [outcome]


def test_a_waiter_that_blocks_its_loop_loses_its_place():
    async def main(name):
        async with shoal.connect(URL, tls=TLS) as store:
            await asyncio.sleep(2 * int(name[1]))
            async with store.lock("job"):
                print(name)
                await asyncio.sleep(18 if name == "n1" else 1)

    cluster = simulate(main, Fault(9, "block", "n2", 20.0), hosts=3, seconds=35)

    assert cluster.printed == ["n1", "n3", "n2"]


def test_a_url_with_a_host_of_the_program_reaches_its_own_server():
    async def main():
        server = RaftDriver(kv.Replica(), "a", MemoryStorage(), send=print, initial=["a"])
        async with (
            server,
            serve_clients(server, "0.0.0.0", 7103, plaintext=True),
            shoal.connect("http://n1:7103") as store,
        ):
            await store.put("key", b"1")
            print("has", await server.read(lambda replica: replica.store.get("key").value.decode()))
            await asyncio.Event().wait()

    assert list(simulate(main, seconds=10).found(r"has (\d)")) == ["1"]
