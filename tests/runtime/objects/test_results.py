"""Results arrive unchanged, and those that servers cache for retries are bounded in bytes."""

import asyncio
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from itertools import product
from types import SimpleNamespace
from typing import Any
from uuid import UUID

import pytest
from msgspec.msgpack import decode

import shoal
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.definition import Definition
from shoal.runtime.node.objects.instance import Instance
from shoal.runtime.node.state.limits import RESPONSE_BYTES
from tests.runtime.objects.shop import eventually
from tests.runtime.testing.support import simulate

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@dataclass
class Printer:
    @shoal.writes
    def page(self) -> bytes:
        return bytes(3 << 20)


async def serve(name):
    async with shoal.Node(name, directory="data", replicated={"a": Printer, "b": Printer}):
        await asyncio.Event().wait()


def test_all_objects_share_one_limit_but_every_caller_gets_its_result():
    async def then(cluster):
        (member,) = cluster._world.members.values()
        async with shoal.Node("client", join=cluster.hosts) as node:
            handles = [node.replicated(name, Printer) for name in "aabbb"]
            pages = await asyncio.gather(*(eventually(it.call, Printer.page) for it in handles))
            assert set(map(len, pages)) == {3 << 20}
            await asyncio.sleep(2)
            instances = member.core.machine.store.replica.instances.values()
            cached = [result for each in instances for result in each._results.values()]
            assert sum(map(len, cached)) <= RESPONSE_BYTES

    simulate(serve, hosts=1, seconds=3, then=then)


@dataclass
class Till:
    sales: int = 0

    @shoal.reads
    def look(self, kind: str) -> dict:
        return {"sales": self.sales, "price": PRICES[kind]}

    @shoal.writes
    def sell(self, kind: str) -> Any:
        self.sales += 1
        return self.look(kind)

    @shoal.writes
    def receipt(self) -> tuple[Decimal, datetime, Any]:
        return RECEIPT


PRICES = {"float": 2.5, "Decimal": Decimal("2.50"), "tuple": (2, 50), "UUID": UUID(int=1)}
RECEIPT = Decimal("2.50"), datetime.fromisoformat("2026-03-01T20:30-05:00"), ["pen"]


async def serve_till(name):
    async with shoal.Node(name, directory="data", replicated={"till": Till}):
        await asyncio.Event().wait()


def test_an_untyped_result_arrives_unchanged_or_raises():
    async def then(cluster):
        async with shoal.Node("client", join=cluster.hosts) as node:
            till = node.replicated("till", Till)
            assert repr(await eventually(till.call, Till.receipt)) == repr(RECEIPT)
            for method, kind in product([Till.look, Till.sell], ["Decimal", "tuple", "UUID"]):
                with pytest.raises(shoal.MethodFailed, match=f"{method.__qualname__} ran.*{kind}"):
                    await till.call(method, kind)
            assert await till.call(Till.sell, "float") == {"sales": 4, "price": 2.5}

    simulate(serve_till, hosts=1, seconds=3, then=then)


def test_a_refused_result_counts_in_the_digest_like_its_converted_form():
    """A server that returns that form must not seem to have diverged."""
    instance = SimpleNamespace(_value=Till())
    sell = Definition(Till).methods["sell"]
    response, summary = Instance._call(instance, sell, {"kind": "Decimal"}, 1, 1000)

    assert response.startswith(messages.RAISED)
    assert decode(summary) == {"sales": 1, "price": "2.50"}
