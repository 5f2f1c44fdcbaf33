"""Members that start together learn the cluster's Lamport time before they fire."""

import asyncio
from contextlib import asynccontextmanager
from random import Random

import pytest

from serfevents import Recovered, UserEventReceived
from shoal import SerfAgent
from shoal.drivers.asyncio_driver import Driver
from shoal.runtime.member import discovery
from shoal.runtime.member.core import MemberCore

pytestmark = [pytest.mark.real_time, pytest.mark.slow]


@asynccontextmanager
async def starting(*, peer_has_fired=False):
    """Yield a worker that has met a new peer; the old seed responds only after `release()`."""
    held, events = asyncio.Queue(), asyncio.Queue()

    def make(address, now):
        past = Recovered(event_clock=600)
        return SerfAgent("old", address, rng=Random(1), now=now, recovered=past)

    async def release():
        Driver.received(old, *await held.get())
        del old.received
        while not held.empty():
            old.received(*held.get_nowait())

    async def run():
        await worker.start()
        await worker.fire("hello")

    old = await Driver.start(make, events.put_nowait)
    old.received = lambda *data: held.put_nowait(data)
    new = MemberCore("new", bind="127.0.0.1:0")
    await new.start()
    if peer_has_fired:
        await new.fire("earlier")
    worker = MemberCore("worker", bind="127.0.0.1:0", join=[old.address, new.address])
    try:
        async with asyncio.timeout(30):
            fired = asyncio.create_task(run())
            await new.wait_for(2)
            await worker.wait_for(2)
            yield fired, release, events
    finally:
        for each in (worker, new, old):
            await each.close()


@pytest.mark.parametrize(("start", "fire"), [(60.0, 0.0), (0.0, 60.0)])
def test_the_first_event_waits_for_a_slower_seed(monkeypatch, start, fire):
    monkeypatch.setattr(discovery, "SEED_TIMEOUT", start)
    monkeypatch.setattr(discovery, "FIRST_EVENT_TIMEOUT", fire)

    async def main():
        async with starting() as (fired, release, events):
            await asyncio.wait([fired], timeout=0.1)
            await release()
            await fired
            while not isinstance(event := await events.get(), UserEventReceived):
                pass
            return event.ltime

    assert asyncio.run(main()) == 601


def test_an_event_that_is_lost_to_a_very_slow_seed_is_logged(monkeypatch, caplog):
    monkeypatch.setattr(discovery, "SEED_TIMEOUT", 0.0)
    monkeypatch.setattr(discovery, "FIRST_EVENT_TIMEOUT", 0.0)

    async def main():
        async with starting() as (fired, release, _):
            await fired
            await release()
            while "own-event-too-old" not in caplog.text:  # noqa: ASYNC110
                await asyncio.sleep(0.01)

    asyncio.run(main())
    assert "'hello'" in caplog.text


def test_a_member_that_has_learned_a_lamport_time_fires_at_once(monkeypatch):
    monkeypatch.setattr(discovery, "SEED_TIMEOUT", 0.0)
    monkeypatch.delattr(discovery.Discovery, "wait_for_seeds")

    async def main():
        async with starting(peer_has_fired=True) as (fired, _, _):
            await fired

    asyncio.run(main())
