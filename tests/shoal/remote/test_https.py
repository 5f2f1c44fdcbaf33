"""`shoal.connect("https://...")` against `serve_clients`, on real sockets."""

import asyncio
import sys
from unittest.mock import AsyncMock

import pytest

import kvstore as kv
import shoal
import shoal.sync
from raft.sessions import CommandFailed
from raft.statemachine import Extended
from shoal.remote import http_backend
from shoal.remote.base import MissingExtra
from tests.support.http_clients import on_loop
from tests.support.recipes import record
from tests.support.store_clients import Servers, is_free, until

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


class Notes:
    def apply(self, index, command):
        return b""

    def snapshot(self):
        return b""

    def restore(self, data):
        pass

    def state_digest(self):
        return b""


@pytest.mark.parametrize(
    ("url", "options", "message"),
    [
        ("https://a", {}, "needs tls=.*write etcds://"),
        ("https://a", {"tls": "ca.pem"}, "tls"),
        ("http://a", {"tls": ("a", "b", "c")}, "needs the scheme https://"),
        ("http://a", {"key": bytes(32)}, "takes no key"),
        ("http://a", {"user": "u"}, "write etcd://"),
        ("http://a", {"password": "p"}, "takes no key, user or password"),
        ("http://a/path", {}, "expected HOST"),
        ("http://a", {"grace": -1}, "grace must be finite"),
        ("http://a", {"grace": "5"}, "grace must be a number"),
        ("http://a", {"actor": 7}, "actor"),
        ("shoal://a", {"grace": 5}, "apply only to https://"),
        ("etcd://a", {"actor": "app"}, "apply only to https://"),
    ],
)
def test_invalid_arguments_are_refused_at_once(url, options, message):
    for connect in shoal.connect, shoal.sync.connect:
        with pytest.raises((TypeError, ValueError), match=message):
            connect(url, **options)


def test_a_missing_extra_is_named(monkeypatch):
    monkeypatch.setitem(sys.modules, "shoal.remote.http_backend", None)

    with pytest.raises(MissingExtra, match="the extra http"):
        shoal.connect("http://a")


@on_loop
async def test_keys_watches_and_locks_work_over_tls_in_an_extended_store(tmp_path):
    async with Servers(tmp_path, "abc", lambda: Extended(kv.Replica(), Notes())) as servers:
        store = await servers.store()
        async with store.lock("job"), store.view("config/") as view:
            await store.put("config/a", b"1")

            assert await view.wait_for(len) == {"config/a": b"1"}
            assert (await store.get("config/a", stale=True)).value == b"1"
            assert not await is_free(await servers.store())
        assert repr(store) == f"<Client {store.name!r} of {store.url}>"


@on_loop
async def test_an_application_that_is_no_store_is_refused():
    async with Servers(make=Notes) as servers:
        with pytest.raises(shoal.Refused, match=r"not a `kvstore\.Replica`"):
            await servers.store()


@on_loop
async def test_a_start_that_has_failed_names_the_cause_and_can_be_repeated():
    async with Servers() as servers:
        store = servers.client_of(timeout=0.3)
        await servers.blocks["a"].aclose()
        with pytest.raises(shoal.Unreachable, match=r"Refused.*for etcd, write etcd://"):
            await store.start()
        with pytest.raises(shoal.NotRunning, match="was not started"):
            await store.get("key")
        await servers.open("a")
        store._backend._options = store._backend._options._replace(timeout=30)

        async with store, store.lock("job"):
            with pytest.raises(RuntimeError, match="already been started"):
                await store.start()


@on_loop
async def test_a_stop_ends_a_start_that_waits():
    async with Servers() as servers:
        await servers.blocks["a"].aclose()
        start = asyncio.create_task((store := servers.client_of()).start())
        await asyncio.sleep(0.05)

        await store.stop()

        for call in start, store.start():
            with pytest.raises(shoal.NotRunning, match="closed"):
                await call


@on_loop
async def test_a_stop_ends_the_watches_and_refuses_later_calls():
    async with Servers() as servers:
        async with servers.client_of() as store:
            waiting = asyncio.ensure_future(anext(store.watch("key")))
            await until(lambda: servers.servers["a"]._clients.polls)

        for call in waiting, store.put("key", b""), store.lock("job").acquire():
            with pytest.raises(shoal.NotRunning):
                await call
        await store.stop()


@on_loop
async def test_a_call_from_another_event_loop_is_refused():
    async with Servers() as servers:
        store = await servers.store()

        for call in store.put("key", b""), store.lock("job").acquire(), store.stop():
            with pytest.raises(RuntimeError, match="belongs to the event loop"):
                await asyncio.to_thread(asyncio.run, call)
        assert await store.keys() == []


@pytest.mark.parametrize(("grace", "is_released"), [(None, True), (0, False)])
@on_loop
async def test_a_stop_gives_a_holder_its_grace_period(grace, is_released):
    async def work():
        async with store.lock("job", ttl=60):
            has_begun.set()
            await asyncio.sleep(0.3)

    async with Servers() as servers:
        async with servers.client_of(grace=grace) as store:
            has_begun, holder = asyncio.Event(), asyncio.create_task(work())
            await has_begun.wait()

        (outcome,) = await asyncio.gather(holder, return_exceptions=True)
        assert isinstance(outcome, shoal.LockLost) != is_released
        assert await is_free(await servers.store()) == is_released


@on_loop
async def test_a_stop_ends_lock_work_after_its_job():
    async def job(_):
        steps.append("begun")
        await asyncio.sleep(0.2)
        steps.append(await store.increment("jobs"))

    async with Servers() as servers:
        async with servers.client_of() as store:
            steps, worker = [], asyncio.create_task(store.lock("job").work(job))
            await until(lambda: steps)

        assert await worker is None
        assert steps == ["begun", 1]


@pytest.mark.parametrize(
    ("code", "indeterminate", "error"),
    [
        ("timeout", True, shoal.OutcomeUnknown),
        ("cancelled", True, shoal.OutcomeUnknown),
        ("timeout", False, shoal.NoAnswer),
        ("rejected", False, shoal.StoreRefused),
        ("cancelled", False, shoal.NotRunning),
    ],
)
@on_loop
async def test_a_failed_command_raises_the_recipes_error(code, indeterminate, error):
    async def fail(_):
        raise CommandFailed("the reason", code, indeterminate)

    async with Servers() as servers:
        store = await servers.store()
        store._backend._client.submit = fail

        with pytest.raises(error):
            await store.put("key", b"")


@pytest.mark.parametrize("answer", [b"", b"\xc0", b"\x01\x01", b"\xc1"])
@on_loop
async def test_a_malformed_answer_to_a_poll_is_a_refusal(answer):
    async def changes(*_):
        return answer

    async with Servers() as servers:
        store = await servers.store()
        store._backend._client.changes = changes

        with pytest.raises(shoal.StoreRefused, match="malformed"):
            await anext(store.watch("key"))


@pytest.mark.parametrize("is_remote", [True, False])
@on_loop
async def test_a_token_for_one_prefix_resumes_a_watch_and_execute_is_anonymous(is_remote):
    rules = kv.parse_rules('key_prefix "app/" { policy = "write" }')
    async with Servers(require_token=False) as servers:
        await servers.submit(kv.SetToken(kv.Token("root", management=True)))
        await servers.submit(kv.SetToken(kv.Token("app", rules=rules)))
        await servers.submit(kv.Configure(kv.Config(acl=kv.AclMode.DENY)))
        local = shoal.DriverCoordinator(servers.servers["a"], actor="app", limits=None)

        async with servers.client_of(actor="app") if is_remote else local as store:
            after = (await store.put("app/key", b"1")).mod_revision
            await store.put("app/key", b"2")

            assert (await anext(store.watch("app/key", after=after))).entry.value == b"2"
            assert isinstance(await store.execute(kv.Put("app/key", b"3")), kv.Denied)
            assert isinstance(await store.read(kv.Get("app/key")), kv.Denied)
            assert isinstance(
                await store.execute(kv.Configure(kv.Config()), actor="root"), kv.Denied
            )
            assert await store.execute(kv.Put("other", b""), actor="root")


@on_loop
async def test_a_restore_ends_holds_and_watches_and_the_replaced_cluster_is_not_read_again():
    async def move_to(cluster):
        cluster.ports["a"] = port
        for each in old, restored:
            await each.blocks["a"].aclose()
        await cluster.open("a")

    async with Servers() as old, Servers() as restored:
        port, store = old.ports["a"], await old.store(timeout=1)
        await store.put("owner", b"old")
        hold, watch, idle = store.lock("job", ttl=60), store.watch("owner"), store.watch("owner")
        await asyncio.gather(hold.acquire(), anext(watch), anext(idle))
        await restored.restore(await old.servers["a"].backup())
        waiting = asyncio.ensure_future(anext(watch))

        await move_to(restored)

        for event in waiting, anext(idle):
            with pytest.raises(shoal.WatchLost):
                await event
        assert not hold.is_held
        await store.put("owner", b"new")
        await move_to(old)
        for stale in False, True:
            with pytest.raises(shoal.NoAnswer, match="replaced"):
                await store.get("owner", stale=stale)


@on_loop
async def test_a_watch_does_not_continue_in_an_unrelated_cluster():
    async with Servers() as old, Servers(names="b") as new:
        store = await old.store()
        await store.put("key", b"old")
        await anext(watch := store.watch("key"))
        for cluster in old, new:
            await next(iter(cluster.blocks.values())).aclose()
        new.ports["b"] = old.ports["a"]
        await new.open("b")
        other = await new.store()
        for number in range(10):
            await other.put("key", b"%d" % number)

        with pytest.raises(shoal.WatchLost, match="replaced"):
            await anext(watch)


@pytest.mark.parametrize("has_coordinator", [False, True])
@on_loop
async def test_a_client_sweeps_unless_its_server_has_a_coordinator(monkeypatch, has_coordinator):
    monkeypatch.setattr(http_backend, "_FIRST_SWEEP", 0.05)
    monkeypatch.setattr(http_backend, "_SWEEP_INTERVAL", 0.05)
    async with Servers() as servers:
        if has_coordinator:
            await servers.enter_async_context(shoal.DriverCoordinator(servers.servers["a"]))
        store = await servers.store()
        sweep = store._backend._sweep = AsyncMock(wraps=store._backend._sweep)

        async with store.lock("job"):
            await (asyncio.sleep(0.3) if has_coordinator else until(lambda: sweep.call_count > 1))

        assert sweep.called != has_coordinator


@pytest.mark.parametrize("is_remote", [True, False])
@on_loop
async def test_a_blocking_query_returns_after_a_change(is_remote):
    async with Servers() as servers:
        local = shoal.DriverCoordinator(servers.servers["a"], limits=None)
        async with servers.client_of() if is_remote else local as store:
            index = (await store.put("key", b"1")).mod_revision
            waiting = asyncio.create_task(store.wait(kv.Get("key"), index))
            await asyncio.sleep(0.05)
            await store.put("key", b"2")

            assert (await waiting).entry.value == b"2"


@pytest.mark.parametrize("shared", [False, True])
@on_loop
async def test_a_waiter_needs_one_request_for_its_turn(shared, monkeypatch):
    monkeypatch.setattr(http_backend, "_FIRST_SWEEP", 3600)  # A sweep would also read.

    async def take_turn(number, store):
        async with store.lock("job", ttl=60, shared=shared and number == 2) as hold:
            turns.append((hold.fencing, number))

    async with Servers() as servers:
        stores, turns, waiters = [await servers.store() for _ in range(3)], [], []
        async with (await servers.store()).lock("job", ttl=60):
            waits = [record(store._backend, "read_after_deletion") for store in stores]
            polls = [record(store._backend._client, "changes") for store in stores]
            for number, store in enumerate(stores):
                waiters.append(asyncio.create_task(take_turn(number, store)))
                await until(waits[number].__len__)
            reads = record(stores[1]._backend, "read")
        await asyncio.gather(*waiters)

        assert [number for _, number in sorted(turns)] == [0, 1, 2]
        assert ([len(each) for each in waits], len(polls[1]), reads) == ([1, 1, 1], 1, [])


@on_loop
async def test_another_process_can_use_neither_the_client_nor_its_view(monkeypatch):
    async with Servers() as servers:
        store = await servers.store()
        async with store.view("") as view:
            with monkeypatch.context() as child:
                child.setattr(store._backend, "_pid", -1)

                with pytest.raises(shoal.NotRunning, match="parent process"):
                    await store.put("key", b"")
                with pytest.raises(shoal.NotRunning, match="parent process"):
                    len(view)
                await store.stop()

        assert await store.keys() == []
