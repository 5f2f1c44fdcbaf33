"""Classes and helpers that the tests of replicated objects share."""

import asyncio
import threading
from dataclasses import dataclass, field
from typing import ClassVar

import shoal
from shoal.runtime.node.client.store import ShoalBackend
from shoal.runtime.node.objects import messages
from shoal.runtime.node.objects.handle import Caller
from tests.support.nodes import node, where


class OutOfStock(Exception):
    def __init__(self, item: str, sizes: tuple[int, ...]) -> None:
        super().__init__(f"no {item} left")
        self.item, self.sizes = item, sizes


class Undeclared(ValueError):
    pass


@dataclass
class Order:
    item: str
    count: int


@dataclass
class Shop:
    items: dict[str, int] = field(default_factory=dict)
    blobs: list[bytes] = field(default_factory=list)
    gate: ClassVar[threading.Event] = threading.Event()

    @shoal.writes
    def add(self, item: str, count: int = 1) -> int:
        self.items[item] = self.stock(item) + count
        return self.items[item]

    @shoal.writes
    def fill(self, orders: list[Order]) -> list[Order]:
        return [Order(order.item, self.add(order.item, order.count)) for order in orders]

    @shoal.writes(raises=OutOfStock)
    def fail(self, kind: str) -> None:
        self.add("failures")
        raise {
            "builtin": KeyError(("pen", 2)),
            "file": FileNotFoundError(2, "missing", "a.txt"),
            "declared": OutOfStock("pen", (1, 2)),
            "undeclared": Undeclared("surprise"),
            "exit": SystemExit(3),
            "stop": StopIteration(),
        }[kind]

    @shoal.writes
    def misreport(self, kind: str) -> bytes:
        return {"type": 5, "object": object(), "size": bytes(5 << 20)}[kind]

    @shoal.writes
    def block(self) -> None:
        assert self.gate.wait(60)

    @shoal.writes
    def grow(self, count: int, size: int) -> None:
        self.blobs += [bytes([number % 256]) * size for number in range(count)]

    @shoal.reads
    def size(self) -> int:
        return sum(map(len, self.blobs))

    @shoal.reads
    def stock(self, item: str) -> int:
        return self.items.get(item, 0)

    def unmarked(self) -> None:
        pass


@dataclass
class NewShop(Shop):
    @shoal.writes
    def double(self, item: str) -> int:
        return self.add(item, self.stock(item))

    @shoal.reads
    def total(self) -> int:
        return sum(self.items.values())


def caller():
    return Caller(ShoalBackend("n1", None), "shop", Shop)


def request(method, *args):
    """Return the request of a call, as a client sends it."""
    found, body = caller().encode(method, args, {}, stale=False)
    return messages.encode(messages.CALL if found.writes else messages.QUERY, body)


def server(name, path, cls=Shop, first=None, **options):
    join = [] if first is None else [where(first)]
    return node(name, path, join=join, replicated=cls and {"shop": cls}, **options)


async def start_servers(stack, path, classes, **options):
    nodes = []
    for number, cls in enumerate(classes, 1):
        first = nodes[0] if nodes else None
        started = server(f"n{number}", path, cls, first, expect=len(classes), **options)
        nodes.append(await stack.enter_async_context(started))
    return nodes


async def eventually(call, *args):
    """Repeat a call while it is refused: on a loaded host, servers publish their methods late."""
    while True:
        try:
            return await call(*args)
        except shoal.NotDeployed:
            await asyncio.sleep(0.02)
