"""Asynchronous iterators (streams) over a member's events and over the responses to a query.

Each stream has its own queue, so that the member never waits for a reader.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from contextlib import suppress
from typing import Generic, TypeAlias, TypeVar

from attrs import frozen

from memberlist import KeyChanged, MemberRestarted
from serfevents import (
    MembersChanged,
    QueryAnswered,
    QueryFinished,
    QueryReceived,
    UserEventReceived,
)
from shoal.base.engine.fork import ProcessBound
from shoal.base.engine.mailbox import Mailbox, own_mailbox, resolve
from shoal.errors import NotRunning, again


@frozen
class EventsLost:
    """The reader was too slow, so `count` events were dropped at this point in the stream.

    `Member.members` is still up to date.
    """

    count: int


Event: TypeAlias = MembersChanged | UserEventReceived | QueryReceived | EventsLost
StateEvent: TypeAlias = KeyChanged | MemberRestarted | EventsLost

#: The delay in seconds before a call reports that the member has stopped. Without a delay, a
#: program that retries after each error would starve its event loop.
REFUSAL_PAUSE = 0.05

_T = TypeVar("_T")


class Stream(ProcessBound, Generic[_T]):
    """An asynchronous iterator that any task, on any event loop, may read.

    If several tasks share a stream, each item goes to exactly one of them. Cancelling a read loses
    no item.
    """

    def __init__(self) -> None:
        self._guard = threading.Lock()
        self._items: deque[_T] = deque()
        self._waiting: list[tuple[Mailbox, asyncio.Future[None]]] = []
        self._over = self._is_exhausted = False
        self._error: NotRunning | None = None

    def __aiter__(self) -> Stream[_T]:
        return self

    async def __anext__(self) -> _T:
        while True:
            with self._guard:
                if self._items:
                    return self._next()
                if self._error is not None:
                    break
                if self._over:
                    self._is_exhausted = True
                    raise StopAsyncIteration
                mailbox = own_mailbox()
                ready: asyncio.Future[None] = mailbox.loop.create_future()
                self._waiting.append((mailbox, ready))
            try:
                await ready
            except asyncio.CancelledError:
                with self._guard:
                    self._waiting = [each for each in self._waiting if each[1] is not ready]
                raise
        await asyncio.sleep(REFUSAL_PAUSE)
        raise again(self._error)

    def close(self) -> None:
        """Stop receiving items; thread-safe. Readers still receive the buffered items."""
        self.end()

    async def aclose(self) -> None:
        """Call `close`; this supports `contextlib.aclosing`."""
        self.close()

    def _next(self) -> _T:
        """Take the oldest item."""
        return self._items.popleft()

    def put(self, item: _T) -> None:
        """Append an item, unless the stream has ended. Applications must not call this method."""
        with self._guard:
            if not self._over:
                self._add(item)
        self._wake()

    def _add(self, item: _T) -> None:
        self._items.append(item)

    def end(self, error: NotRunning | None = None) -> None:
        """End the stream, so that no more items are added.

        Readers still receive the buffered items. After the last item, a read raises `error`, or
        `StopAsyncIteration` if `error` is None.
        """
        with self._guard:
            if self._over:
                return
            self._over, self._error = True, error
        self._wake()

    def _wake(self) -> None:
        with self._guard:
            waiting, self._waiting = self._waiting, []
        for mailbox, ready in waiting:
            with suppress(RuntimeError):  # the reader's loop is closed
                mailbox.post(resolve, ready)


class _Lossy(Stream[_T | EventsLost]):
    """Beyond `limit` buffered events, drops the oldest and gives the reader `EventsLost`."""

    def __init__(self, limit: int) -> None:
        super().__init__()
        self._limit = limit
        self._lost = 0

    def _next(self) -> _T | EventsLost:
        if self._lost:
            lost, self._lost = self._lost, 0
            return EventsLost(lost)
        return super()._next()

    def _add(self, item: _T | EventsLost) -> None:
        if len(self._items) == self._limit:
            self._items.popleft()
            self._lost += 1
        super()._add(item)


class Events(_Lossy[MembersChanged | UserEventReceived | QueryReceived]):
    """The events that a member receives after the call of `Member.events`."""

    def put(self, item: Event) -> None:
        """Append an event. Applications must not call this method."""
        super().put(item)


class StateEvents(_Lossy[KeyChanged | MemberRestarted]):
    """The changes of state that a member learns after the call of `Member.state_events`."""


class QueryResponses(Stream[QueryAnswered]):
    """The responses to one query, at most one per member. The stream can be read only once.

    Attributes:
        outcome: How many members were expected to respond, and how many responded. Members that
            failed or left during the query do not count as expected. `outcome.complete` is true if
            at least one member was expected and all expected members responded. `outcome` is None
            until the query has finished, and stays None if this member is closed before then.
    """

    def __init__(self) -> None:
        super().__init__()
        self.outcome: QueryFinished | None = None

    def __aiter__(self) -> Stream[QueryAnswered]:
        # Otherwise a second iteration would look like a query to which no member responded.
        if self._is_exhausted and self.outcome is not None and self.outcome.responses:
            raise RuntimeError(
                "the responses to this query were already read: to iterate over the responses "
                "twice, store them in a list"
            )
        return self

    def finish(self, outcome: QueryFinished) -> None:
        """Store the query's `outcome`, and end the stream. Applications must not call this."""
        self.outcome = outcome
        self.end()
