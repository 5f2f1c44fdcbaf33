"""Watches and blocking queries that are waiting at a server.

This module holds the pending requests and limits the size of each response. Each request specifies
where in the change history to resume, so a client may send its next request to any server.
`shoal.runtime.node.wire.watch_messages` defines the encoding.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from math import inf
from typing import Final, TypeAlias

from kvstore.change import Event
from kvstore.codec.codec import encode_result, read_command
from kvstore.results import GetOk
from kvstore.watches.values import UNRESTRICTED, WaitDone, WatchBatch, WatchSpec
from kvstore.watches.watches import Watches
from shoal.runtime.node.state.replica import ANSWER_BYTES_MAX
from shoal.runtime.node.wire.responses import Answer, Done, Oversized, Refused, Retry
from shoal.runtime.node.wire.watch_messages import (
    Cursor,
    WatchResponse,
    decode_wait,
    decode_watch,
    encode_watch_response,
)

#: Maximum size of an event in bytes, excluding its key and value.
_EVENT_BYTES: Final = 128

#: Maximum seconds that a watch waits at a server whose replica is behind the watch's position.
#: After this time the server responds without changes, so that the client can check whether the
#: store was replaced.
AHEAD_TIME: Final = 1.0

#: Seconds after which a server without a leader tells the clients of its waiting watches to retry
#: at another server. The server may be partitioned from its peers, and would then never receive the
#: next change.
LEADERLESS_TIME: Final = 2.0

#: Seconds for which a watch that has stopped inside a revision is kept for the client's next
#: request. A new watch would have to read the revision from its start.
PARKED_TIME: Final = 10.0

Reply: TypeAlias = Callable[[Answer], None]


def next_response(
    watches: Watches, number: int, place: Cursor, known: int
) -> tuple[WatchResponse | None, bool]:
    """Return a watch's next changes, and whether the watch has stopped where the response ends.

    The response is None if the watch must keep waiting. It has no events if the watch timed out or
    the requested changes were compacted.

    Args:
        watches: The replica's watches. If the requested changes were compacted, this function also
            removes the watch from `watches`.
        number: The ID of the watch in `watches`. The caller must have created the watch with
            `place.revision` as its first revision.
        place: The position of the first change that the client has not received yet.
        known: The number of the watch's next events that precede `place`.
    """
    while (batch := watches.poll(number)) is not None:
        assert isinstance(batch, WatchBatch)
        if batch.final:  # the next changes have been compacted
            return WatchResponse((), None), False
        if batch.kind == "progress":
            if batch.more:
                continue
            return WatchResponse((), Cursor(max(batch.revision + 1, place.revision))), False
        events = batch.events[known:]
        known -= min(known, len(batch.events))
        if events or not batch.fragment:
            response = _cut(events, batch, place)
            return response, len(response.events) == len(events)
    return None, False


def _cut(events: Sequence[Event], batch: WatchBatch, place: Cursor) -> WatchResponse:
    """Return as many events as fit in a response, with the cursor of the next event.

    `events` are the unsent events of `batch`, and `place` is the watch's cursor before any of these
    events is sent. The first event is included even if that event alone exceeds the size limit.
    """
    size = 0
    for at, event in enumerate(events):
        size += _EVENT_BYTES + len(event.key)
        size += 0 if event.entry is None else len(event.entry.value)
        if size > ANSWER_BYTES_MAX and at:
            return WatchResponse(tuple(events[:at]), _behind(events[:at], event.revision, place))
    if batch.fragment:
        return WatchResponse(tuple(events), _behind(events, events[-1].revision, place))
    return WatchResponse(tuple(events), Cursor(batch.revision + 1))


def _behind(sent: Sequence[Event], revision: int, place: Cursor) -> Cursor:
    """Return the cursor at which a watch resumes after the events in `sent`.

    `revision` is the revision of the first event that was not sent. `place` is the watch's cursor
    before the first event in `sent`.
    """
    count = sum(event.revision == revision for event in sent)
    return Cursor(revision, count + (place.seen if revision == place.revision else 0))


# --- waiting requests


class PendingWatches:
    """The requests that are waiting for changes to one server's replica.

    Args:
        watches: The replica's watches.
        schedule: A function that schedules a call of this object's `answer` method, which responds
            to the requests that are ready.
        revision: Returns the applied index of the log or of the store, whichever is higher.
        has_leader: Returns whether the server knows a leader.

    Attributes:
        is_idle: Whether a call of `answer` is unnecessary until the revision or the leader changes.
            A new request or a timeout resets the value to False.
    """

    def __init__(
        self,
        watches: Watches,
        schedule: Callable[[], None],
        revision: Callable[[], float] = lambda: inf,
        has_leader: Callable[[], bool] = lambda: True,
    ) -> None:
        self._has_leader = has_leader
        self._revision = revision
        self._watches = watches
        self._schedule = schedule
        self._loop = asyncio.get_running_loop()
        # Keyed by the numbers from `watches`. The cursor is set for a `WATCH` and None for a
        # `WAIT`.
        self._replies: dict[int, tuple[Reply, Cursor | None]] = {}
        self._ranges: dict[int, tuple[str, str | None]] = {}
        self._resumed: set[int] = set()
        # The parked watches and the timers that cancel them, by range and cursor.
        self._parked: dict[object, dict[int, asyncio.TimerHandle]] = {}
        self._timer: asyncio.Handle | None = None
        self._armed_for: float | None = None
        # The revision at which `answer` found nothing ready; None after a request or a timeout.
        self._idle_at: float | None = None
        self._leaderless: asyncio.TimerHandle | None = None
        self.is_idle = True

    def wait(self, data: bytes, reply: Reply) -> int:
        """Decode the blocking query `data` and start it; `reply` later receives the response.

        Return a number that identifies the pending request, or 0 if the query is rejected.
        """
        self._idle_at, self.is_idle = None, False
        index, timeout, encoded = decode_wait(data)
        command, _, actor = read_command(encoded)
        try:
            number = self._watches.wait(
                command,  # type: ignore[arg-type]  # the callee rejects other types
                index,
                self._loop.time(),
                timeout=timeout,
                actor=actor,
            )
        except (TypeError, ValueError) as error:
            self._loop.call_soon(reply, Refused(str(error)))
            return 0
        self._replies[number] = reply, None
        return number

    def watch(self, data: bytes, reply: Reply) -> int:
        """Start the watch that the encoded `WATCH` request `data` describes.

        Return a number that identifies the pending watch, or 0 if the request is rejected.
        """
        self._idle_at, self.is_idle = None, False
        start, end, place, timeout = decode_watch(data)
        if (key := ((start, end), place)) in self._parked:
            number = next(iter(self._parked[key]))
            self._unpark(key, number)
            self._replies[number], self._ranges[number] = (reply, place), (start, end)
            self._resumed.add(number)
            return number
        if place.revision > self._revision() + 1:
            timeout = min(timeout, AHEAD_TIME)
        try:
            spec = WatchSpec(
                start=start,
                end=end,
                from_revision=place.revision,
                may_lag=True,
                progress_interval=timeout,
                actor=UNRESTRICTED,
            )
        except ValueError as error:
            self._loop.call_soon(reply, Refused(str(error)))
            return 0
        number = self._watches.watch(spec, self._loop.time())
        self._replies[number], self._ranges[number] = (reply, place), (start, end)
        return number

    def forget(self, number: int) -> None:
        """Drop a pending request without responding; ignore an unknown number."""
        if self._replies.pop(number, None) is not None:
            self._ranges.pop(number, None)
            self._resumed.discard(number)
            self._watches.cancel(number)

    def answer(self) -> None:
        """Respond to the requests that are ready, and set the timer for the next timeout."""
        self.is_idle = True
        if not len(self._watches):
            return
        if self._leaderless is None and not self._has_leader():
            self._leaderless = self._loop.call_later(LEADERLESS_TIME, self._redirect)
        if (revision := self._revision()) != self._idle_at:
            self._answer_ready(revision)

    def _answer_ready(self, revision: float) -> None:
        watches = self._watches
        due, now = watches.next_timeout(), self._loop.time()
        if due is not None and due <= now:
            watches.handle_timeout(now)
        ready = [number for number in watches.ready() if number in self._replies]
        if ready or revision == inf:
            self._idle_at, self.is_idle = None, False
        else:
            self._idle_at = revision
        for number in ready:
            reply, place = self._replies[number]
            if place is not None:
                self._answer_watch(number, reply, place)
                continue
            done = watches.poll(number)
            assert isinstance(done, WaitDone)
            del self._replies[number]
            result = encode_result(done.result)
            fits = len(result) <= ANSWER_BYTES_MAX or isinstance(done.result, GetOk)
            reply(Done(result) if fits else Oversized())
        due = watches.next_timeout()
        if self._timer is not None:
            if self._armed_for == due:
                return
            self._timer.cancel()
        self._timer = None if due is None else self._loop.call_at(due, self._wake)
        self._armed_for = due

    def _answer_watch(self, number: int, reply: Reply, place: Cursor) -> None:
        known = 0 if number in self._resumed else place.seen
        news, can_resume = next_response(self._watches, number, place, known)
        if news is None:
            return
        del self._replies[number]
        self._resumed.discard(number)
        key = self._ranges.pop(number), news.place
        if news.place is not None and news.place.seen and can_resume:
            timer = self._loop.call_later(PARKED_TIME, self._cancel_parked, key, number)
            self._parked.setdefault(key, {})[number] = timer
        elif news.place is not None:
            self._watches.cancel(number)
        reply(Done(encode_watch_response(news)))

    def _unpark(self, key: object, number: int) -> None:
        self._parked[key].pop(number).cancel()
        if not self._parked[key]:
            del self._parked[key]

    def _cancel_parked(self, key: object, number: int) -> None:
        self._unpark(key, number)
        self._watches.cancel(number)

    def _wake(self) -> None:
        self._timer, self._idle_at, self.is_idle = None, None, False
        self._schedule()

    def _redirect(self) -> None:
        """If this server still knows no leader, respond to each pending watch with `Retry`."""
        self._leaderless, self.is_idle = None, False
        if not self._has_leader():
            for number, (reply, place) in tuple(self._replies.items()):
                if place is not None:
                    self.forget(number)
                    reply(Retry("the server has no leader"))

    def refuse(self, answer: Answer) -> None:
        """End every pending request with `answer`."""
        for number, (reply, _) in tuple(self._replies.items()):
            self.forget(number)
            reply(answer)

    def close(self) -> None:
        """Cancel the timers."""
        parked = (timer for timers in self._parked.values() for timer in timers.values())
        for timer in (self._timer, self._leaderless, *parked):
            if timer is not None:
                timer.cancel()
