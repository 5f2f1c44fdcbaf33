"""Simulations run the production write and read paths, and find bugs that are planted in them."""

import asyncio
import random
from contextlib import suppress
from uuid import uuid4

import pytest

import shoal
from raft.sessions import Sessions
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.client.connection import ClientConnection
from shoal.runtime.node.client.local import LocalClient
from shoal.runtime.node.client.request import Request, Write
from shoal.runtime.node.server.inbound import InboundConnection
from shoal.runtime.node.server.peers import PeerConnection
from shoal.runtime.node.server.server import StoreServer
from shoal.runtime.node.wire.responses import Gone
from shoal.testing.runner.decorator import Failed
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate
from tests.support.profiling import profiled

pytestmark = pytest.mark.slow

PATH = (
    StoreClient.begin_write,
    StoreClient.begin_read,
    Write.prepare,
    Request.handle,
    LocalClient.read_now,
    StoreServer.submit,
    ClientConnection.submit,
    ClientConnection.received,
    ClientConnection._watch,
    InboundConnection.received,
    PeerConnection.send,
    StoreServer.take_in,
    StoreServer.receive,
)


def test_a_short_simulation_runs_the_production_write_and_read_paths():
    async def main(name, address, *others):
        async with shoal.Node(name, directory=name, bind=address, join=others, expect=3) as node:
            entry = await node.put(name, b"")
            assert await node.get(name) == await node.get(name, stale=True) == entry
            await asyncio.Future()

    called = set()
    with profiled(lambda frame, *_: called.add(frame.f_code)):
        simulate(main, hosts=3, seconds=5)

    assert [each.__qualname__ for each in PATH if each.__code__ not in called] == []


async def increment_each_key_once(*_):
    async with shoal.connect("shoal://store") as store:
        for _ in range(30):
            with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
                assert await store.increment(uuid4().hex) == 1, "a write was applied twice"
            await asyncio.sleep(0.4)


def restart_any_write_in_a_new_session(monkeypatch):
    conclude = Write._conclude

    def planted(write, answer):
        if type(answer) is Gone:
            write.may_have_run = False
        return conclude(write, answer)

    monkeypatch.setattr(Write, "_conclude", planted)


async def put_impatiently(*_):
    async with shoal.connect("shoal://store") as store:
        await store.put("ready", b"")
        for key in map(str, range(50)):
            with suppress(TimeoutError):
                async with asyncio.timeout(random.uniform(0, 0.03)):
                    assert (await store.put(key, b"")).key == key, "a response was misdelivered"


def reuse_the_number_of_a_cancelled_request(monkeypatch):
    cancel = ClientConnection.cancel

    def planted(connection, number):
        connection._count = number - 1
        return cancel(connection, number)

    monkeypatch.setattr(ClientConnection, "cancel", planted)


def run(program, seed, hosts):
    rng = random.Random(seed)
    faults = [Fault(at, "response", "n1", rng.uniform(1, 3)) for at in (4, 8, 12)]
    simulate(program, *faults, hosts=hosts, seed=seed, seconds=45)  # the last 30 are calm


@pytest.mark.parametrize(
    ("plant", "program", "hosts", "symptom"),
    [
        (restart_any_write_in_a_new_session, increment_each_key_once, 3, "applied twice"),
        (reuse_the_number_of_a_cancelled_request, put_impatiently, 1, "misdelivered"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, plant, program, hosts, symptom):
    # With room for only two clients, sessions expire all the time.
    monkeypatch.setitem(Sessions.__init__.__kwdefaults__, "sessions_max", 2)

    with monkeypatch.context() as planting, pytest.raises(Failed) as failed:  # noqa: PT012
        plant(planting)
        for seed in range(1, 21):
            print("seed", seed)
            run(program, seed, hosts)

    assert symptom in str(failed.value.__cause__)
    run(program, seed, hosts)  # the same seed passes without the bug
