"""The background loops of the manual and the examples, in virtual time."""

import asyncio
import logging
import threading
import time
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from importlib.util import module_from_spec, spec_from_file_location
from textwrap import indent
from types import SimpleNamespace

import pytest

import kvstore as kv
import shoal.sync
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.manual import ROOT, blocks
from tests.support.driver_recipes import Rig, run_virtually

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def flask(schedule, store, job):
    schedule.__globals__.update(store=store, job=job)
    schedule()


def celery(lead, store, job):
    beat = SimpleNamespace(tick=lambda: job() or 1.0)
    lead.__globals__["Scheduler"] = lambda _: beat
    lead(store, threading.Event())


def apscheduler(lead, store, job):
    lead.__globals__["report"] = lambda *_: asyncio.sleep(0, job())
    store.call(lead, store._service, asyncio.Event())


def recipe(_, store, job):
    [code] = [each for each in blocks("how-to/recipes.md", "python") if ".lead(" in each]
    code = code.replace("stopping.set()", "pass").replace("interval=10", "interval=1")
    names = {"asyncio": asyncio, "print": lambda *_: job()}
    exec("async def lead(store):\n" + indent(code, "    "), names)
    store.call(names["lead"], store._service)


@contextmanager
def leading(service, lead):
    """Run `lead(store)` on a thread, and check that exactly the coordinator's stop ends it."""

    def leader():
        with suppress(shoal.NotRunning):  # from `call`
            lead(store)

    with shoal.sync.DriverCoordinator(service) as store:
        (thread := threading.Thread(target=leader, daemon=True)).start()
        yield store
        assert thread.is_alive()
    thread.join(5)
    assert not thread.is_alive()


def load(run, example, function):
    if example is None:
        return None
    pytest.importorskip(run.__name__)
    spec = spec_from_file_location(example, next((ROOT / "examples").rglob(f"{example}.py")))
    spec.loader.exec_module(module := module_from_spec(spec))
    return getattr(module, function)


@pytest.mark.parametrize(
    ("run", "example", "function", "heals"),
    [
        (flask, "flask_raft", "schedule", False),
        (flask, "flask_raft", "schedule", True),
        (celery, "celery_beat", "lead", False),
        (apscheduler, "apscheduler_leader", "lead", False),
        (recipe, None, None, False),
    ],
)
def test_a_leader_that_is_cut_off_begins_no_job(run, example, function, heals, caplog):
    lead, rig, holds = load(run, example, function), Rig(), []

    @asynccontextmanager
    async def serve():
        async with rig, rig.connect(grace=0) as store:
            yield store

    def program():
        def job(hold=None):
            holds.append(hold and hold.fencing)
            if len(holds) == 2:
                rig.cut(store.name)
                if heals:  # just after the deadline, while the store still confirms the hold
                    hold.wait_lost()
                    rig.heal()

        with leading(serve(), lambda it: run(lead, it, job)) as store:
            time.sleep(40 if heals else 10)

    run_virtually(lambda: asyncio.to_thread(program))

    assert holds.count(holds[0]) == 2
    assert "CancelledError" not in caplog.text


class Discovered:
    """A cluster of `a`, `b` and `c` that finds its servers by discovery, and has removed `d`."""

    def __init__(self):
        self.servers, self.logs, self.alive, self.left = {}, {}, {}, {}
        self.is_d_cut_off = False

    def publish(self):
        for server in self.servers.values():
            known = [*self.alive.values()], [*self.left.values()]
            asyncio.get_running_loop().call_soon(server.discover, *known)

    @asynccontextmanager
    async def run(self, name, expect=0):
        def send(to, data):
            if to in self.servers and not (self.is_d_cut_off and "d" in (name, to)):
                asyncio.get_running_loop().call_later(0.001, self.servers[to].receive, data)

        def announce(text):
            (self.left if name in self.left else self.alive)[name] = text
            self.publish()

        log = self.logs.setdefault(name, MemoryStorage())
        server = RaftDriver(kv.Replica(), name, log, send=send, announce=announce, expect=expect)
        self.servers[name] = server
        async with server:
            yield server
        del self.servers[name]

    async def remove_d(self):
        self.left["d"] = self.alive.pop("d")
        self.publish()
        while "d" in self.servers["d"].status().voters:  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    @asynccontextmanager
    async def serve_d(self):
        """Start `d` again, which cannot rejoin while it is cut off."""
        async with AsyncExitStack() as stack:
            for name in "abc":
                await stack.enter_async_context(self.run(name, expect=3))
            async with self.run("d") as server:
                await server.ready()
                await self.remove_d()
            self.left.clear()
            self.is_d_cut_off = True
            async with self.run("d") as server, shoal.DriverCoordinator(server, grace=0) as store:
                yield store


@contextmanager
def in_the_background(loop):
    """Run `loop(stopping)` on a thread, and check that exactly the event ends it."""
    stopping = threading.Event()
    (thread := threading.Thread(target=loop, args=[stopping], daemon=True)).start()
    yield
    assert thread.is_alive()
    stopping.set()
    thread.join(5)
    assert not thread.is_alive()


def test_celery_gets_a_new_scheduler_for_each_leadership():
    lead, rig, ticks = load(celery, "celery_beat", "lead"), Rig(), []

    @asynccontextmanager
    async def serve():
        async with rig, rig.connect(grace=5) as store:
            yield store

    class Scheduler:
        def __init__(self, _):
            pass

        def tick(self):
            ticks.append(self)
            assert len(ticks) != 3
            return 1.0

    def program():
        with leading(serve(), lambda store: lead(store, threading.Event())):
            time.sleep(10)

    lead.__globals__["Scheduler"] = Scheduler
    run_virtually(lambda: asyncio.to_thread(program))

    assert (len(set(ticks[:3])), len(set(ticks))) == (1, 2)


@pytest.mark.parametrize(
    ("run", "example", "function"), [(recipe, None, None), (flask, "flask_raft", "schedule")]
)
def test_a_leader_waits_for_its_removed_server_to_rejoin(run, example, function, caplog):
    lead, cluster, jobs = load(run, example, function), Discovered(), []

    def program():
        with leading(cluster.serve_d(), lambda it: run(lead, it, lambda *_: jobs.append(None))):
            time.sleep(10)
            errors = [arg for it in caplog.records for arg in it.args or ()]
            assert sum(isinstance(each, shoal.NotRunning) for each in errors) == 1
            cluster.is_d_cut_off = False
            time.sleep(60)

    run_virtually(lambda: asyncio.to_thread(program))

    assert jobs


def test_the_threaded_guides_cache_follows_the_store_after_each_removal():
    cluster = Discovered()
    names = {"shoal": shoal, "Event": threading.Event, "LOGGER": logging.getLogger(__name__)}
    exec(blocks("how-to/threaded-service.md", "python")[1], names)

    def rejoin_and_write(store, value):
        time.sleep(10)
        cluster.is_d_cut_off = False
        store.call(cluster.publish)
        store.call(cluster.servers["d"].ready)
        store.put("flags/beta", value)
        time.sleep(15)
        assert names["flags"].get("flags/beta") == value

    def program():
        with (
            shoal.sync.DriverCoordinator(cluster.serve_d()) as names["store"],
            in_the_background(names["follow_flags"]),
        ):
            rejoin_and_write(names["store"], b"on")
            names["store"].call(cluster.remove_d)
            time.sleep(10)
            assert names["flags"].get("flags/beta") == b"on"
            cluster.alive["d"] = cluster.left.pop("d")
            rejoin_and_write(names["store"], b"off")

    run_virtually(lambda: asyncio.to_thread(program))
