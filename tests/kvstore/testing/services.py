"""Correct and faulty services on top of a store, and concurrent clients that use them.

`record` is a discrete-event simulation. A request takes a random time to arrive and is executed in
one or several steps, and its response is delayed or lost. The history is what the clients observed.
The correct service executes a request in one step; the faulty services have well-known bugs.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Generator
from itertools import count
from random import Random
from typing import Any, TypeAlias

import attrs

from kvstore.commands import Check, Lock, Put, SessionOpen, Txn, Unlock
from kvstore.entry import Entry
from kvstore.results import LockOk, TxnOk, UnlockOk
from kvstore.store import Store
from kvstore.testing import (
    Acquire,
    CompareAndSet,
    Operation,
    Read,
    Recorder,
    Release,
    Write,
)

# What happens to a request: at each `yield` others are served; the end is the answer.
Steps: TypeAlias = Generator[None, None, Any]


class Service:
    """A linearizable service of registers and locks, which uses one store command per request."""

    def __init__(self, clients: int) -> None:
        self.store = Store()
        for client in range(clients):
            self.store.apply(SessionOpen(session(client)))

    def serve(self, request: Any) -> Steps:
        """Execute a request, in one or more steps."""
        yield from ()
        return self.answer(request)

    def answer(self, request: Any) -> Any:
        """Execute a request in a single step."""
        result: Any
        match request:
            case Read(key):
                return decoded(self.store.get(str(key)))
            case Write(value, key):
                self.store.apply(Put(str(key), encoded(value)))
                return None
            case CompareAndSet(old, new, key):
                check = Check(str(key), "value", "=", encoded(old))
                result = self.store.apply(Txn((check,), (Put(str(key), encoded(new)),))).result
                assert isinstance(result, TxnOk)
                return result.branch
            case Acquire(owner=owner, key=key):
                result = self.store.apply(Lock(str(key), session(owner))).result
                return isinstance(result, LockOk) and result.fresh
            case Release(owner=owner, key=key):
                result = self.store.apply(Unlock(str(key), session(owner))).result
                return isinstance(result, UnlockOk)
            case _:
                raise AssertionError(request)


class StaleReads(Service):
    """A faulty service that serves reads from a replica that lags by a few commands."""

    def __init__(self, clients: int) -> None:
        super().__init__(clients)
        self.replica = Store()
        self.log: list[Put | Txn] = []

    def answer(self, request: Any) -> Any:
        match request:
            case Read(key):
                while len(self.log) > 3:
                    self.replica.apply(self.log.pop(0))
                return decoded(self.replica.get(str(key)))
            case Write(value, key):
                self.log.append(Put(str(key), encoded(value)))
            case CompareAndSet(old, new, key):
                check = Check(str(key), "value", "=", encoded(old))
                self.log.append(Txn((check,), (Put(str(key), encoded(new)),)))
            case _:
                pass
        return super().answer(request)


class LostUpdates(Service):
    """A faulty service whose compare-and-set is not atomic, so two of them may both succeed."""

    def serve(self, request: Any) -> Steps:
        if not isinstance(request, CompareAndSet):
            return (yield from super().serve(request))
        if decoded(self.store.get(str(request.key))) != request.old:
            return False
        yield
        self.store.apply(Put(str(request.key), encoded(request.new)))
        return True


class SharedLocks(Service):
    """A faulty service that checks and acquires a lock in two separate steps."""

    def serve(self, request: Any) -> Steps:
        yield from ()
        key = str(request.key)
        holder = self.store.get(key)
        if isinstance(request, Release):
            if holder is None or holder.value != session(request.owner).encode():
                return False
            self.store.apply(Put(key, b""))
            return True
        if holder is not None and holder.value:
            return False
        yield
        self.store.apply(Put(key, session(request.owner).encode()))
        return True


def session(client: Any) -> str:
    return f"session-{client}"


def encoded(value: Any) -> bytes:
    return str(value).encode()


def decoded(entry: Entry | None) -> int | None:
    return None if entry is None else int(entry.value)


def register_request(rng: Random, client: int) -> Any:
    key, kind = rng.randrange(3), rng.random()
    if kind < 0.4:
        return Read(key)
    if kind < 0.6:
        return Write(rng.randrange(4), key)
    return CompareAndSet(rng.randrange(4), rng.randrange(4), key)


def update_request(rng: Random, client: int) -> Any:
    """Return a random request for one register: 95 % compare-and-sets and 5 % writes."""
    if rng.random() < 0.05:
        return Write(rng.randrange(3))
    return CompareAndSet(rng.randrange(3), rng.randrange(3))


def lock_request(rng: Random, client: int) -> Any:
    return (Acquire if rng.random() < 0.5 else Release)(client, key=rng.randrange(2))


def record(
    rng: Random,
    service: Service,
    request_of: Callable[[Random, int], Any],
    *,
    clients: int = 8,
    operations: int = 300,
    lost: float = 0.0,
) -> tuple[Operation, ...]:
    """Simulate concurrent clients of a service, and return their history.

    Args:

        rng: The source of all random choices.
        service: The service under test.
        request_of: Generates the requests.
        clients: The number of clients.
        operations: The total number of requests.
        lost: The fraction of responses that never arrive. The affected client continues under a
            new name, because the outcome of its request is unknown.
    """
    recorder = Recorder()
    names = list(range(clients))
    # Time, tie-break, client, and what it waits for: the number of its request, and the steps or
    # the answer of it; nothing if it is free.
    agenda: list[tuple[float, int, int, tuple[int, Steps | Answer] | None]] = [
        (rng.random(), client, client, None) for client in range(clients)
    ]
    turns = count(clients)
    while agenda:
        now, _, client, waiting = heapq.heappop(agenda)
        if waiting is None:
            if len(recorder.operations) == operations:
                continue
            request = request_of(rng, client)
            waiting = recorder.called(names[client], request), service.serve(request)
        elif isinstance(waiting[1], Answer):
            recorder.returned(waiting[0], waiting[1].value)
            waiting = None
        else:
            waiting = next_step(waiting[0], waiting[1])
            if isinstance(waiting[1], Answer) and rng.random() < lost:
                names[client] = max(names) + 1
                waiting = None
        heapq.heappush(agenda, (now + rng.expovariate(1.0), next(turns), client, waiting))
    return recorder.operations


@attrs.frozen
class Answer:
    """A response in flight to the client."""

    value: Any


def next_step(number: int, steps: Steps) -> tuple[int, Steps | Answer]:
    """Let a service take one step."""
    try:
        next(steps)
    except StopIteration as end:
        return number, Answer(end.value)
    return number, steps
