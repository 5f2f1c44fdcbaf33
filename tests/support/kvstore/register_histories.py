"""Random and hard histories of a register."""

from __future__ import annotations

from random import Random
from typing import Any

from kvstore.testing import (
    CompareAndSet,
    Operation,
    Read,
    Registers,
    Write,
)

ANSWERED: list[tuple[Any, Any]] = [
    (Read(), 0),
    (Read(), 1),
    (Write(0), None),
    (Write(1), None),
    (CompareAndSet(0, 1), True),
    (CompareAndSet(0, 1), False),
    (CompareAndSet(1, 0), True),
    (CompareAndSet(1, 0), False),
]
LOST: list[Any] = [Write(0), Write(1), CompareAndSet(0, 1), CompareAndSet(1, 0)]
REGISTER = Registers(initial=0)


def random_history(rng: Random, count: int) -> list[Operation]:
    places = list(range(2 * count))
    rng.shuffle(places)
    history: list[Operation] = []
    for client in range(count):
        called, returned = sorted(places[2 * client : 2 * client + 2])
        if rng.random() < 0.15:
            history.append(Operation(client, rng.choice(LOST), called))
        else:
            request, output = rng.choice(ANSWERED)
            history.append(Operation(client, request, called, returned, output))
    return history


def hard_history(key: str = "") -> list[Operation]:
    """Twenty concurrent writes and a read of something else: every order leads nowhere."""
    writes = [Operation(client, Write(client, key), 0, 10) for client in range(20)]
    return [*writes, Operation("r", Read(key), 11, 12, "never")]
