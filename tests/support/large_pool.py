"""A pool of members that exist only as records, for tests of the work that their changes cause."""

import asyncio
from contextlib import asynccontextmanager
from random import Random

from memberlist import Node
from memberlist.wire.codec import encode_alive, encode_dead, encode_suspect
from memberlist.wire.packet import encode_compound
from serfevents import SerfEvents, Status, encode_tags
from shoal import SerfAgent
from shoal.drivers.asyncio_driver import Driver
from shoal.drivers.shared import bind

#: Nothing is probed or gossiped during a test.
CONFIG = SerfAgent.CONFIG.changed(probe_interval=3600.0, gossip_interval=0.0)
SIZE = 100


def failure(incarnation, name):
    """Return a packet that makes a member fail. Without gossip, it gets no time to refute."""
    return encode_compound(
        [each(incarnation, name, "peer") for each in (encode_suspect, encode_dead)]
    )


class Reads:
    """Counts the members in the lists that `SerfEvents` returns."""

    def __init__(self, monkeypatch):
        self.count = 0
        for name in ("members", "alive_members"):
            monkeypatch.setattr(SerfEvents, name, self._counting(getattr(SerfEvents, name).fget))

    def _counting(self, original):
        def get(events):
            self.count += len(members := original(events))
            return members

        return property(get)


class Pool:
    """The members `m0` to `m99`, at an address that never responds, and a seed that lists them."""

    def __init__(self, address, tags):
        self.address, self.tags = address, tags
        self.names = [f"m{number}" for number in range(SIZE)]
        self.seed = None

    def record(self, name, incarnation=1, tags=None):
        meta = encode_tags(self.tags(name) if tags is None else tags, 5)
        return Node(name, self.address, meta, CONFIG.versions, incarnation)

    async def tell(self, call, agent, packet):
        """Pass a packet to an agent through `call`, and let its owner handle the outputs."""
        call(agent.receive_datagram, packet, self.address)
        for _ in range(3):
            await asyncio.sleep(0)

    async def churn(self, call, agent):
        """Let each member change its tags, fail, return and leave, and remove it."""
        for name in self.names:
            for packet in (
                encode_alive(self.record(name, 2, self.tags(name) | {"build": "2"})),
                failure(2, name),
                encode_alive(self.record(name, 3)),
                encode_dead(3, name, name),
            ):
                await self.tell(call, agent, packet)
            assert agent.events.member(name).status is Status.LEFT
            call(agent.force_leave, name, prune=True)
            assert agent.events.member(name) is None


@asynccontextmanager
async def large_pool(tags=lambda name: {"role": "web"}):
    def make(address, now):
        known = map(pool.record, pool.names)
        return SerfAgent("seed", address, CONFIG, rng=Random(1), now=now, known=known)

    udp, tcp = bind("127.0.0.1", 0)
    with udp, tcp:
        pool = Pool(tcp.getsockname(), tags)
        seed = await Driver.start(make, id)
        pool.seed = seed.address
        try:
            yield pool
        finally:
            await seed.close()
