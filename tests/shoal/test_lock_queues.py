"""Which waiter is notified that a lock is free, and when."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from kvstore import Store
from kvstore.codec.codec import decode_result
from kvstore.commands import Command, Delete, Get, Lock, Put, SessionOpen, Unlock
from kvstore.results import GetOk
from kvstore.watches.values import WaitDone
from kvstore.watches.watches import Watches
from shoal.node.server.lock_queues import TURN, LockQueues
from shoal.node.wire.responses import Answer, Done

pytestmark = pytest.mark.real_time


class Server:
    """A store with a queue, and a lock that "holder" has."""

    def __init__(self) -> None:
        self.now = 0.0
        self.store = Store()
        self.watches = Watches(self.store)
        self.queues = LockQueues(self.watches, lambda: self.now)
        self.told: list[str] = []
        self.apply(SessionOpen("holder"), Lock("job", "holder"))

    def apply(self, *commands: Command) -> None:
        for command in commands:
            index = self.store.applied_index + 1
            self.watches.publish(self.store.apply(command, index=index, now=index))
        self.answer()

    def answer(self, later: float = 0.0) -> None:
        self.now += later
        self.watches.handle_timeout(self.now)
        for number in self.watches.ready():
            done = self.watches.poll(number)
            assert isinstance(done, WaitDone)
            self.queues.changed(done)

    def join(self, name: str) -> int:
        found = self.store.query(Get("job"))
        assert isinstance(found, GetOk)
        return self.queues.join(Get("job"), found.index, None, self._reply(name))

    def _reply(self, name: str) -> Callable[[Answer], None]:
        def told(answer: Answer) -> None:
            assert isinstance(answer, Done)
            found = decode_result(answer.result)
            assert isinstance(found, GetOk)
            assert found.entry is None or not found.entry.lock_session
            self.told.append(name)

        return told


@pytest.fixture
def server() -> Server:
    return Server()


@pytest.mark.parametrize("freed", [Unlock("job", "holder"), Delete("job")])
def test_only_the_first_waiter_is_notified_of_a_free_lock(server: Server, freed: Command) -> None:
    for name in ("first", "second", "third"):
        server.join(name)
    server.apply(Put("job", b"still held"))
    assert server.told == []
    server.apply(freed)
    assert server.told == ["first"]
    server.apply(SessionOpen("first"), Lock("job", "first"), Unlock("job", "first"))
    assert server.told == ["first", "second"]


def test_a_notified_waiter_that_does_not_acquire_is_skipped(server: Server) -> None:
    server.join("vanished")
    server.join("second")
    server.apply(Unlock("job", "holder"))
    server.answer(later=TURN * 0.9)
    assert server.told == ["vanished"]
    server.answer(later=TURN * 0.2)
    assert server.told == ["vanished", "second"]


def test_a_waiter_that_leaves_is_not_notified_and_leaves_no_state(server: Server) -> None:
    gone, last = server.join("gone"), server.join("last")
    assert server.queues.leave(gone)
    server.apply(Unlock("job", "holder"))
    assert server.told == ["last"]
    assert not server.queues.leave(last)
    assert len(server.watches) == 0


def test_a_waiter_that_missed_the_release_is_notified_immediately(server: Server) -> None:
    found = server.store.query(Get("job"))
    assert isinstance(found, GetOk)
    server.apply(Unlock("job", "holder"))
    server.queues.join(Get("job"), found.index, None, server._reply("late"))
    server.answer()
    assert server.told == ["late"]
