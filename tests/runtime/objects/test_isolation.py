"""One object's trouble stays its own, and is visible."""

import asyncio
import decimal
import re
import threading
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

import shoal
from raft.sessions import Command, Register, encode_request
from shoal.runtime.node.objects import definition, messages, workers
from shoal.runtime.node.wire.messages import RequestKind
from shoal.testing.sim.nodes import COMPACT_EVERY, SimulatedObjects
from tests.runtime.objects.shop import Shop, eventually, request, server
from tests.runtime.testing.support import simulate
from tests.support.admin import _no_signal_handlers, store  # noqa: F401
from tests.support.nodes import node, play
from tests.support.objects.editions import Edited, Old
from tests.support.objects.serving import serve
from tests.support.store_versions import support_up_to
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Audit:
    last: Any = None

    @shoal.writes
    def note(self, amount: Decimal | None) -> None:
        self.last = amount


def gauge(server, name):
    return float(re.search(rf"^{name} (\S+)", server.metrics(), re.MULTILINE)[1])


def test_an_object_that_cannot_be_saved_does_not_stop_a_deploy_of_another(tmp_path, caplog):
    async def story():
        async with node("n1", tmp_path, replicated={"shop": Old, "audit": Audit}) as one:
            await eventually(one.replicated("shop", Old).call, Old.sell, "pen")
            await one.take_snapshot()
            await one.replicated("audit", Audit).call(Audit.note, Decimal(1))
            await until(lambda: "'audit' cannot be saved: Audit.last" in caplog.text)
            await one.replicated("shop", Old).call(Old.sell, "ink")
        async with node("n1", tmp_path, replicated={"shop": Edited, "audit": Audit}) as one:
            assert await one.replicated("shop", Old).call(Old.all) == {"pen": 1, "ink": 1}
            await until(lambda: gauge(one, "shoal_objects_blocked") == 1)
            await eventually(one.replicated("audit", Audit).call, Audit.note, None)
            await until(lambda: gauge(one, "shoal_objects_blocked") == 0)

    play(story)


def test_a_stuck_command_is_named_delays_nothing_else_and_can_be_deleted(tmp_path, capsys, caplog):
    async def story():
        options = {"replicated": {"shop": Shop, "other": Shop}, "timeout": 4}
        async with node("n1", tmp_path, **options) as one:
            shop, other = one.replicated("shop", Shop), one.replicated("other", Shop)
            await eventually(shop.call, Shop.add, "pen")
            Shop.gate.clear()
            earlier, stuck = await asyncio.gather(
                shop.call(Shop.add, "pen"), shop.call(Shop.block), return_exceptions=True
            )
            assert (earlier, type(stuck)) == (2, shoal.OutcomeUnknown)
            await until(lambda: "'shop' is stuck: Shop.block has not returned" in caplog.text)
            assert gauge(one, "shoal_objects_blocked") == 1
            assert await other.call(Shop.add, "ink") == 1
            assert await store(one, "backup", str(tmp_path / "backup")) == 0
            assert await store(one, "status", "--json") == 0
            assert "Shop.block has not returned" in capsys.readouterr().out
            await shop.delete()
            assert await shop.call(Shop.add, "pen") == 1
            assert gauge(one, "shoal_objects_blocked") == 0

    try:
        play(story)
    finally:
        Shop.gate.set()


def test_the_status_names_copies_that_differ_without_a_majority(monkeypatch):
    monkeypatch.setattr(SimulatedObjects, "on_defect", lambda *_: None)

    async def then(cluster):
        cores = [member.core for member in cluster._world.members.values()]
        async with shoal.Node("client", join=cluster.hosts) as client:
            shop = client.replicated("shop", Shop)

            async def problems():
                await asyncio.sleep(35)
                overview = await client._backend.administer(lambda admin: admin.status())
                return {each.object_problem[:38] for each in overview.servers}

            await eventually(shop.call, Shop.add, "pen")
            await asyncio.sleep(1)
            for count, core in enumerate(cores):
                core.machine.store.replica.instances["shop"]._value.items["pen"] = count
            assert await problems() == {"the copies of the object 'shop' differ"}
            await shop.delete()
            assert await problems() == {""}

    simulate(serve, hosts=3, seconds=5, then=then)


def test_a_deleted_object_leaves_nothing_behind(tmp_path):
    class Later(Shop):
        version = 2

    async def story():
        async with server("n1", tmp_path, Later) as one:
            shop = one.replicated("shop", Later)
            await eventually(shop.call, Shop.grow, 10, 10_000)
            await until(lambda: 100_000 < gauge(one, "shoal_objects_bytes") < 110_000)
        async with server("n1", tmp_path, None) as one:
            await until(lambda: gauge(one, "shoal_objects_blocked") == 1)
            await until(lambda: one._backend.has_store_version(3))
            await one.replicated("shop", Old).delete()
            assert "shoal_objects" not in one.metrics()
            await until(lambda: len(one.machine.store.raft.snapshot.data) < 50_000)
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            assert await eventually(shop.call, Shop.add, "pen") == 1
            stocks = shop.watch(Shop.stock, "pen")
            assert (await anext(stocks), await shop.call(Shop.size)) == (1, 0)
            waiting = asyncio.ensure_future(anext(stocks))
            await until(lambda: one.machine.store.replica.instances["shop"].watches)
            await shop.delete()
            assert await asyncio.wait_for(waiting, 10) == 0
            await stocks.aclose()

    play(story)


def test_a_call_that_is_retried_after_a_deletion_does_not_run_again():
    async def then(cluster):
        (member,) = cluster._world.members.values()

        async def submit(data):
            answer = asyncio.get_running_loop().create_future()
            member.core.server.service.submit(RequestKind.WRITE, data, answer.set_result)
            return await answer

        session = (await submit(encode_request(Register()))).session
        call = encode_request(Command(session, 1, 1, request(Shop.add, "pen")))
        assert (await submit(call)).result == messages.RETURNED + b"\x01"
        async with shoal.Node("client", join=cluster.hosts) as other:
            await other.replicated("shop", Shop).delete()
        assert (await submit(call)).result.startswith(messages.TOO_LARGE)

    simulate(serve, hosts=1, seconds=3, then=then)


def test_a_server_that_missed_a_deletion_drops_its_copy():
    async def then(cluster):
        async with shoal.Node("client", join=cluster.hosts) as client:
            shop = client.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            await cluster.deploy(lambda: None, virtual_minutes=0, hosts=["n3"])
            await shop.delete()
            for number in range(COMPACT_EVERY * 3):
                await client.put("key", b"%d" % number)
            await cluster.deploy(serve, virtual_minutes=0.2, hosts=["n3"])
            assert await shop.call(Shop.add, "ink") == 1
            await asyncio.sleep(1)
            replica = cluster._world.members["n3"].core.machine.store.replica
            assert replica.instances["shop"]._value.items == {"ink": 1}

    simulate(serve, hosts=3, seconds=5, then=then)


def test_deleting_needs_store_version_3(tmp_path, monkeypatch):
    support_up_to(2, monkeypatch)

    async def story():
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            with pytest.raises(shoal.NotDeployed, match="store version 3 is not active"):
                await shop.delete()
            await one._backend.send_write(messages.encode(messages.DELETE, messages.Body("shop")))
            assert await shop.call(Shop.stock, "pen") == 1

    play(story)


class Precise:
    @shoal.writes
    def divide(self, digits: int) -> Decimal:
        decimal.getcontext().prec = digits or decimal.getcontext().prec
        return Decimal(1) / 3


def test_a_thousand_objects_share_threads_but_not_their_contexts(tmp_path, monkeypatch):
    monkeypatch.setattr(workers, "IDLE_TIMEOUT", 0.2)
    names = [f"tenant-{number}" for number in range(1000)]

    def threads():
        return sum(each.name.startswith("shoal-object-tenant") for each in threading.enumerate())

    async def story():
        async with node(
            "n1", tmp_path, replicated=dict.fromkeys(names, Precise), timeout=60
        ) as one:
            calls = [one.replicated(name, Precise).call for name in names]
            await eventually(calls[0], Precise.divide, 1)
            await asyncio.gather(*(it(Precise.divide, n % 9 + 1) for n, it in enumerate(calls)))
            assert gauge(one, "shoal_objects") == 1000
            await until(lambda: not threads(), timeout=60)
            thirds = await asyncio.gather(*(call(Precise.divide, 0) for call in calls[:9]))
            assert [len(str(each)) - 2 for each in thirds] == [*range(1, 10)]

    play(story)


def test_more_slow_objects_than_threads_delay_no_other():
    async def story():
        pool, gate, done = workers.Workers(), threading.Event(), []
        for key in range(3 * workers.EAGER_THREADS):
            pool.submit(key, "slow", gate.wait)
        pool.submit(0, "slow", lambda: done.append("queued"))
        pool.submit("fast", "fast", lambda: done.append("fast"))
        await until(lambda: done, timeout=60)
        assert done == ["fast"]
        gate.set()
        await until(lambda: done == ["fast", "queued"], timeout=60)
        pool.close()

    play(story)


def test_a_replay_under_another_python_logs_a_warning(tmp_path, monkeypatch, caplog):
    async def story():
        with monkeypatch.context() as patch:
            patch.setattr(definition, "PYTHON", "3.9")
            first = server("n1", tmp_path, Old)
        async with first as one:
            await eventually(one.replicated("shop", Old).call, Old.ping)
            await one.take_snapshot()
            await one.replicated("shop", Old).call(Old.sell, "pen")
            one._core.server.service.objects.close()  # as in a crash, no snapshot is taken
        assert "Python" not in caplog.text
        async with server("n1", tmp_path, Old):
            await until(
                lambda: "calls that were logged under Python 3.9" in caplog.text, timeout=60
            )

    play(story)
