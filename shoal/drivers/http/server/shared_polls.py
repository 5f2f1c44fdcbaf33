"""Lets the polls of one range share a watch, and an answer that is encoded once."""

from __future__ import annotations

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from typing import Any, Final

import msgpack

from kvstore.change import Event
from kvstore.codec.events import write_event
from kvstore.errors import TooManyWatches
from kvstore.replica_queries import RESTORE_DISTANCE
from shoal.drivers.http.server.gathering import Group, Work
from shoal.drivers.http.server.served_call import Handler, StreamCall
from shoal.drivers.http.wire.changes import encode_request, read_poll
from shoal.drivers.http.wire.frames import OK, SMALL
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.polls import Poll

#: The part of its timeout by which a poll may be answered early.
_EARLY: Final = 1 / 16
#: The answers in one turn of the loop.
_SLICE: Final = 128


class _TooLong(Exception):
    """The answer needs parts, which each client must take at its own pace."""


class _Rows:
    """The encoded events of one answer."""

    def __init__(self) -> None:
        self.revisions: list[int] = []
        self._data, self._starts = bytearray(), [0]
        self._bodies: dict[tuple[int, int], bytes] = {}

    async def extend(self, events: Sequence[Event]) -> None:
        for event in events:
            self._data += msgpack.packb(write_event(event))
            self._starts.append(len(self._data))
            self.revisions.append(event.revision)
            if len(self._data) > SMALL - 16:
                raise _TooLong

    def body(self, after: int, reached: int) -> bytes:
        """Equal answers share their bytes, which may wait long for a slow client."""
        start = self._starts[bisect_right(self.revisions, after)]
        if (body := self._bodies.get((start, reached))) is None:
            body = self._bodies[start, reached] = bytes(self._data[start:] + msgpack.packb(reached))
        return body


class _Shared(Group):
    def __init__(self, poll: Poll, closes_at: float) -> None:
        super().__init__()
        self.poll, self.closes_at = poll, closes_at


class SharedPolls:
    """A poll joins a recent one that differs only by an earlier position, so not by its actor.

    Args:
        run: Runs the work of a group, and answers its calls if that fails.
        alone: Answers a poll that cannot share its group's answer.
    """

    def __init__(
        self,
        server: RaftDriver[Any],
        run: Callable[[Work, Group], Coroutine[Any, Any, None]],
        alone: Handler,
    ) -> None:
        self._server, self._run, self._alone = server, run, alone
        self._loop = asyncio.get_running_loop()
        self._open: dict[object, _Shared] = {}

    def add(self, call: StreamCall) -> None:
        """Put a poll for changes into a group. Other polls have none."""
        if (poll := read_poll(msgpack.unpackb(call.data))) is not None:
            call.request = poll.run_by(call.credential)
            self._join(call)

    def _join(self, call: StreamCall) -> None:
        poll, now = call.request, self._loop.time()
        group = self._open.get(_key(poll))
        if group and group.calls and group.poll.after <= poll.after and now < group.closes_at:
            group.add(call)
            return
        new = self._open[_key(poll)] = _Shared(poll, now + _EARLY * poll.timeout)
        new.add(call)
        new.task = self._loop.create_task(self._run(lambda _: self._answer(new), new))
        new.task.add_done_callback(lambda _: self._close(new))  # It may never begin.

    def _close(self, group: _Shared) -> None:
        if self._open.get(key := _key(group.poll)) is group:
            del self._open[key]

    async def _answer(self, group: _Shared) -> None:
        await asyncio.sleep(0)  # An eager task must not answer a call during its dispatch.
        rows, reached = _Rows(), None
        try:
            with suppress(_TooLong, ValueError, TooManyWatches):
                reached = await group.poll.run(self._server, rows.extend)
        finally:
            self._close(group)
        # No change precedes the first row. The calls' own positions may be compacted by now.
        quiet = rows.revisions[0] - 1 if rows.revisions else 0
        is_restored = max(quiet, reached or 0) - group.poll.after > RESTORE_DISTANCE
        for count, call in enumerate(sorted(group.calls, key=lambda it: it.request.after), 1):
            if not group.take(call):
                continue
            after = call.request.after
            if is_restored:  # This call's position may be one that the backup lacks.
                self._continue_alone(call, after)
            elif reached is None:  # The cause may be another call's position.
                self._continue_alone(call, max(after, quiet))
            elif rows.revisions and after >= rows.revisions[-1]:
                self._join(call)
            else:
                call.stream.respond(call, OK, rows.body(after, max(after, reached)))
            if not count % _SLICE:
                await asyncio.sleep(0)

    def _continue_alone(self, call: StreamCall, after: int) -> None:
        actor = call.request.actor if call.credential is None else None
        call.data = encode_request(call.request._replace(after=after, actor=actor))
        call.stream.answer_alone(call, self._alone)


def _key(poll: Poll) -> object:
    return poll.start, poll.end, poll.timeout, poll.actor
