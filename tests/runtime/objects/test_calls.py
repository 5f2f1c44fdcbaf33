"""Calls of replicated objects, on real sockets, files and threads."""

import asyncio
import threading
import time
from contextlib import AsyncExitStack
from dataclasses import dataclass, field

import pytest

import raft
import shoal
import shoal.sync
from shoal.runtime.node.core import NodeCore
from shoal.runtime.node.objects import handle, messages, replica
from shoal.runtime.node.objects.health import Health
from shoal.runtime.node.objects.manifests import read_manifest
from shoal.runtime.node.wire.messages import RequestKind
from tests.runtime.objects.shop import (
    NewShop,
    Order,
    OutOfStock,
    Shop,
    eventually,
    request,
    server,
    start_servers,
)
from tests.support.nodes import leads, node, play, where
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

#: Long enough that a loaded host alone causes no election.
STEADY = raft.Config(election_timeout=2.0, heartbeat_interval=0.1)


def snapshot_of(server):
    return server.machine.store.raft.snapshot


def has_objects(server):
    return snapshot_of(server) is not None and snapshot_of(server).data[0] == 1


def test_results_and_exceptions_reach_a_node_without_a_directory(tmp_path):
    async def story():
        async with server("n1", tmp_path) as one, node("client", join=[where(one)]) as client:
            shop = client.replicated("shop", Shop)
            assert await eventually(shop.call, Shop.add, "pen") == 1
            assert await shop.call(Shop.fill, orders=[Order("pen", 2)]) == [Order("pen", 3)]
            assert await shop.call(Shop.stock, "pen") == 3
            assert await shop.stale.call(Shop.stock, item="pen") == 3

            async def failure(kind, expected, method=Shop.fail):
                with pytest.raises(expected) as caught:
                    await shop.call(method, kind)
                assert caught.type is expected
                return caught.value

            assert (await failure("builtin", KeyError)).args == (("pen", 2),)
            assert (await failure("file", FileNotFoundError)).filename == "a.txt"
            error = await failure("declared", OutOfStock)
            assert (str(error), error.item, error.sizes) == ("no pen left", "pen", (1, 2))
            error = await failure("undeclared", shoal.MethodFailed)
            assert str(error) == "tests.runtime.objects.shop.Undeclared: surprise"
            assert (await failure("exit", shoal.MethodFailed)).type_name == "SystemExit"
            await failure("stop", shoal.MethodFailed)
            assert await shop.call(Shop.stock, "failures") == 6  # no rollback
            await failure("type", shoal.MethodFailed, Shop.misreport)
            await failure("object", shoal.MethodFailed, Shop.misreport)
            await failure("size", shoal.ResponseTooLarge, Shop.misreport)
            assert not await client.keys("")  # the manifests are hidden

    play(story)


def test_concurrent_calls_share_entries_but_not_outcomes(tmp_path):
    async def story():
        async with server("n1", tmp_path) as one:
            shop, state = one.replicated("shop", Shop), one.machine.store.raft
            await eventually(shop.call, Shop.add, "ink")
            before = state.last_index
            tasks = [asyncio.create_task(shop.call(Shop.add, "pen")) for _ in range(301)]
            asyncio.get_running_loop().call_soon(tasks.pop(0).cancel)  # before its batch is sent
            assert sorted(await asyncio.gather(*tasks)) == list(range(1, 301))
            assert state.last_index - before < 15
            calls = [shop.call(Shop.fail, kind) for kind in ("builtin", "declared")]
            errors = await asyncio.gather(*calls, return_exceptions=True)
            assert list(map(type, errors)) == [KeyError, OutOfStock]
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await shop.call(Shop.add, "cancelled")
            assert await shop.call(Shop.add, "ink") == 2
            with pytest.raises(shoal.StoreRefused):
                await shop.call(Shop.add, "x" * (5 << 20))

    play(story)


def test_the_blocking_api_has_the_same_calls_and_ends_its_thread(tmp_path):
    options = {"directory": tmp_path, "bind": "127.0.0.1:0", "replicated": {"blocking": Shop}}
    with shoal.sync.Node("n1", **options) as one:
        shop = one.replicated("blocking", Shop)
        assert shop.call(Shop.add, "pen", 5) == 5
        assert shop.call(Shop.stock, "pen") == shop.stale.call(Shop.stock, "pen") == 5
        with pytest.raises(OutOfStock):
            shop.call(Shop.fail, "declared")
        (thread,) = [each for each in threading.enumerate() if each.name.endswith("-blocking")]

    thread.join(30)
    assert not thread.is_alive()


def test_malformed_and_unadmitted_requests_change_nothing(tmp_path, monkeypatch):
    async def story():
        async with server("n1", tmp_path) as one:
            shop, send = one.replicated("shop", Shop), one._backend.send_write
            await eventually(shop.call, Shop.add, "pen")
            call = request(Shop.add, "pen")
            for invalid in (
                messages.PREFIX,
                call[:-1],
                messages.stamp(messages.decode(call), 0.0, 0),
            ):
                with pytest.raises(shoal.StoreRefused):
                    await send(invalid)
            wrong = messages.encode(messages.CALL, messages.Body("shop", "add", ("item",), b"\x01"))
            assert b"does not accept the arguments" in await send(wrong)
            await one._backend.send_read(messages.QUERY + b"?", RequestKind.READ)
            monkeypatch.setattr(handle, "PAUSES", ())
            with pytest.raises(shoal.NotDeployed, match="n1 lacks 'other' in `replicated=`"):
                await one.replicated("other", Shop).call(Shop.add, "pen")
            with pytest.raises(shoal.NotDeployed, match="not in `replicated=`"):
                await one.replicated("other", Shop).call(Shop.stock, "pen")
            assert await shop.call(Shop.add, "pen") == 2

    play(story)


def test_a_slow_command_delays_neither_raft_nor_the_store(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            nodes = await start_servers(stack, tmp_path, [Shop] * 3, consensus=STEADY)
            stack.callback(Shop.gate.set)
            shop = nodes[1].replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            term = nodes[0].machine.store.raft.term
            Shop.gate.clear()
            slow = asyncio.create_task(shop.call(Shop.block))
            end = time.monotonic() + 2.2 * STEADY.election_timeout
            while time.monotonic() < end:
                await nodes[2].put("alive", b"")
                await asyncio.sleep(0.2)
            assert not slow.done()
            Shop.gate.set()
            await slow
            assert [each.machine.store.raft.term for each in nodes] == [term] * 3

    play(story)


def test_a_large_snapshot_reaches_a_new_server_without_an_election(tmp_path, monkeypatch):
    monkeypatch.setattr(NodeCore, "compact_every", 20)
    monkeypatch.setattr(replica, "GROWTH_BYTES", 500)
    consensus = raft.Config(election_timeout=2.0, heartbeat_interval=0.1, trailing_entries=0)

    async def story():
        async with AsyncExitStack() as stack:
            nodes = await start_servers(stack, tmp_path, [Shop] * 2, consensus=consensus)
            shop = nodes[0].replicated("shop", Shop)
            await eventually(shop.call, Shop.grow, 100_000, 100)
            leader = next(filter(leads, nodes))
            term = leader.machine.store.raft.term
            while not snapshot_of(leader) or snapshot_of(leader).size < 10_000_000:
                await shop.call(Shop.add, "pen")
            late = server("n3", tmp_path, Shop, leader, consensus=consensus)
            await stack.enter_async_context(late)
            await until(lambda: len(leader.machine.store.raft.configuration.voters) == 3)
            assert await late.replicated("shop", Shop).call(Shop.size) == 10_000_000
            assert leader.machine.store.raft.term == term

    play(story)


@pytest.mark.parametrize("is_busy", [False, True])
def test_snapshots_keep_their_format_until_an_object_is_used(tmp_path, monkeypatch, is_busy):
    if is_busy:  # as if the command arrived during another snapshot
        monkeypatch.setattr("shoal.runtime.node.state.snapshots.Snapshots.is_due", lambda *_: False)

    async def story():
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            assert await shop.call(Shop.stock, "pen") == 0
            assert one.inspect(lambda core: core.machine.store.replica.snapshot())[0] != 1
            await eventually(shop.call, Shop.add, "pen")
            await until(lambda: has_objects(one))

    play(story)


def test_a_call_is_refused_until_all_voters_have_the_method(tmp_path, monkeypatch):
    monkeypatch.setattr(handle, "PAUSES", ())

    async def story():
        async with AsyncExitStack() as stack:
            one, _, old = await start_servers(stack, tmp_path, [NewShop, NewShop, Shop])
            shop = one.replicated("shop", NewShop)
            assert await eventually(shop.call, NewShop.add, "pen", 2) == 2
            assert await old.replicated("shop", NewShop).call(NewShop.total) == 2
            with pytest.raises(shoal.NotDeployed, match="server n3 lacks the method"):
                await shop.call(NewShop.double, "pen")
            await old.close()
            assert await shop.call(NewShop.add, "pen") == 3  # a voter that is down is no obstacle
            with pytest.raises(shoal.NotDeployed, match="server n3 lacks the method"):
                await shop.call(NewShop.double, "pen")
            async with server("n3", tmp_path, NewShop, one, expect=3) as new:
                assert await eventually(shop.call, NewShop.double, "pen") == 6
                assert await new.replicated("shop", NewShop).call(NewShop.total) == 6

    play(story)


@pytest.mark.parametrize("older", [Shop, None])
def test_a_server_with_older_code_keeps_the_commands_for_later(tmp_path, monkeypatch, older):
    async def story():
        async with server("n1", tmp_path, NewShop) as one:
            shop = one.replicated("shop", NewShop)
            await eventually(shop.call, NewShop.add, "pen", 2)
            await until(lambda: has_objects(one))
            await shop.call(NewShop.double, "pen")
            await shop.call(NewShop.add, "pen")
            one._core.server.service.objects.close()  # as in a crash, no snapshot is taken
        with monkeypatch.context() as patch:
            patch.setattr(handle, "PAUSES", ())
            patch.setattr(NodeCore, "compact_every", 1)
            async with server("n1", tmp_path, older) as one:
                with pytest.raises(shoal.NotDeployed, match=r"`double`|not in `replicated=`"):
                    await one.replicated("shop", Shop).call(Shop.stock, "pen")
                assert "shoal_objects_blocked 1" in one.metrics()
                assert older is None or one.why_not_ready()
                await one.put("key", b"")
                index = one.machine.store.raft.last_index
                while snapshot_of(one).index < index:
                    await one.put("key", b"")
        async with server("n1", tmp_path, NewShop) as one:
            assert await one.replicated("shop", NewShop).call(NewShop.stock, "pen") == 5

    play(story)


@dataclass
class MigratedShop(Shop):
    snapshot_version = 2


@dataclass
class RaisedShop(Shop):
    version = 2


@pytest.mark.parametrize("newer", [MigratedShop, RaisedShop])
def test_a_server_with_an_outdated_class_gets_no_vote(tmp_path, monkeypatch, newer):
    monkeypatch.setattr(Health, "lasting_blockage", lambda *_: "")  # the learner reports too late

    async def story():
        async with server("n1", tmp_path, newer) as one:
            shop, leader = one.replicated("shop", Shop), one.machine.store
            await eventually(shop.call, Shop.add, "pen")
            async with server("n2", tmp_path, Shop, one) as two:
                learner = two.machine.store.raft.id
                await until(lambda: read_manifest(leader.replica.store, learner))
                assert not leader.replica.may_vote(learner, replaces=False)
                assert await shop.call(Shop.add, "pen") == 2
                await until(lambda: "newer class; not a voter yet" in two.why_not_ready())
            async with server("n2", tmp_path, newer, one):
                await until(lambda: len(leader.raft.configuration.voters) == 2)

    play(story)


def test_a_server_without_the_class_gets_no_vote(tmp_path):
    async def story():
        async with server("n1", tmp_path) as one:
            shop, state = one.replicated("shop", Shop), one.machine.store.raft
            await eventually(shop.call, Shop.add, "pen")
            async with server("n2", tmp_path, None, one) as two:
                await until(lambda: two.machine.store.replica.in_use)
                assert await two.replicated("shop", Shop).call(Shop.stock, "pen") == 1
                await asyncio.sleep(1.5)
                assert await shop.call(Shop.add, "pen") == 2
                assert len(state.configuration.voters) == len(state.configuration.learners) == 1
            async with server("n2", tmp_path, Shop, one) as two:
                await until(lambda: len(state.configuration.voters) == 2)
                assert await two.replicated("shop", Shop).call(Shop.stock, "pen") == 2

    play(story)


@dataclass
class Defective:
    values: list[int] = field(default_factory=list)

    @shoal.writes
    def violate_annotation(self) -> None:
        self.values.append("text")


def test_a_state_that_could_not_be_read_back_never_replaces_its_commands(tmp_path, caplog):
    async def story():
        async with server("n1", tmp_path, Defective) as one:
            await eventually(one.replicated("shop", Defective).call, Defective.violate_annotation)
            await until(lambda: "Defective.values does not match its annotation" in caplog.text)
            await until(lambda: has_objects(one))
            assert b"violate_annotation" in snapshot_of(one).data

    play(story)


@dataclass
class EditedShop(Shop):
    @shoal.writes
    def add(self, item: str, count: int = 1) -> int:
        raise OutOfStock(item, ())


@pytest.mark.parametrize("ending", ["close", "leave"])
def test_a_clean_stop_leaves_nothing_for_edited_code_to_replay(tmp_path, ending):
    async def story():
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            await until(lambda: has_objects(one))
            await shop.call(Shop.add, "pen")
            await getattr(one, ending)()
        indexes = set()
        for _ in range(2):
            async with server("n1", tmp_path, EditedShop) as one:
                assert not list(tmp_path.rglob("clean-stop"))
                assert await one.replicated("shop", Shop).call(Shop.stock, "pen") == 2
                indexes.add(snapshot_of(one).index)
            assert list(tmp_path.rglob("clean-stop"))
        assert len(indexes) == 1  # without commands, a stop takes no snapshot

    play(story)


def test_it_is_enough_to_start_and_close_the_old_code_after_a_crash(tmp_path):
    async def story():
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            await until(lambda: has_objects(one))
            await shop.call(Shop.add, "pen")
            one._core.server.service.objects.close()
        for cls in EditedShop, Shop:
            async with server("n1", tmp_path, cls):
                pass
        async with server("n1", tmp_path, EditedShop) as one:
            assert await one.replicated("shop", Shop).call(Shop.stock, "pen") == 2

    play(story)


def test_a_server_that_leaves_its_cluster_stops(tmp_path):
    async def story():
        async with AsyncExitStack() as stack:
            nodes = await start_servers(stack, tmp_path, [Shop] * 3, timeout=3600)
            shop = nodes[0].replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            await until(lambda: all(map(has_objects, nodes)))
            await shop.call(Shop.add, "pen")
            await nodes[2].leave()
            assert await shop.call(Shop.add, "pen") == 3

    play(story)


def test_a_stop_does_not_wait_forever_for_a_command(tmp_path, caplog):
    async def story():
        async with server("n1", tmp_path) as one:
            shop = one.replicated("shop", Shop)
            await eventually(shop.call, Shop.add, "pen")
            Shop.gate.clear()
            slow = asyncio.create_task(shop.call(Shop.block))
            await until(lambda: Shop.gate._cond._waiters)
            one._core._client.timeout = 0.1
        Shop.gate.set()
        await asyncio.gather(slow, return_exceptions=True)
        assert "Shop.block is still running" in caplog.text
        assert [path.read_text() for path in tmp_path.rglob("clean-stop")] == ["[]"]

    play(story)
