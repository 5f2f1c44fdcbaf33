"""The writes that a server has received and not yet answered."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable
from functools import partial
from typing import Final

from raft import Raft, Role
from shoal.runtime.node.admission import SMALL, Admission
from shoal.runtime.node.server.watches import Reply
from shoal.runtime.node.wire.responses import Answer, Retry

#: With this many bytes of writes waiting, a source that has one waiting must retry a large write
#: later. With twice as many, every source must.
WAITING_BYTES_MAX: Final = 64 << 20

#: Writes that saturate the leader leave no capacity for a learner to catch up. While one is behind,
#: they therefore alternate between running and pausing for this many seconds.
PHASE: Final = 0.25

#: The seconds for which one learner may cause such pauses, in case it can never keep up.
CATCH_UP_TIME: Final = 300.0

_LEADER: Final = Role.LEADER


class PendingWrites:
    """Shares the leader's write capacity fairly between its connections.

    Args:
        raft: The server's Raft.
        execute: Proposes a write, and later calls its second argument with the response.
    """

    def __init__(self, raft: Raft, execute: Callable[[bytes, Reply], None]) -> None:
        self._raft = raft
        self._execute = execute
        self._loop = asyncio.get_running_loop()
        self._waiting: dict[int, bytes] = {}
        self._replies: dict[int, Reply] = {}
        self._admission = Admission(self._start, self._loop.time)
        self._timer: asyncio.TimerHandle | None = None
        self._behind_since: dict[str, float] = {}

    def submit(self, number: int, data: bytes, reply: Reply, source: Hashable) -> None:
        """Execute the write with the unique `number` when it is the turn of `source`."""
        admission = self._admission
        if (
            admission.waiting_size > WAITING_BYTES_MAX
            and len(data) > SMALL
            and (admission.has_waiting(source) or admission.waiting_size > 2 * WAITING_BYTES_MAX)
        ):
            self._loop.call_soon(reply, Retry("too many writes are waiting", self._raft.leader))
            return
        self._waiting[number], self._replies[number] = data, reply
        if self._raft.role is _LEADER:
            admission.submit(number, len(data), source)
            if admission.is_busy and self._timer is None and self._raft.configuration.learners:
                self._start_phase()
        else:
            self._start(number)

    def forget(self, number: int) -> None:
        """Drop a waiting write, or the response to a write in flight; ignore an unknown number."""
        self._replies.pop(number, None)
        if self._waiting.pop(number, None) is not None:
            self._admission.release(number)

    def leader_changed(self) -> None:
        """Stop waiting for the writes in flight, whose outcome may be unknown for a long time."""
        self._admission = Admission(self._start, self._loop.time)
        self._behind_since.clear()
        for number in tuple(self._waiting):
            self._start(number)

    def _start_phase(self) -> None:
        self._timer = self._loop.call_later(PHASE, self._end_phase, self._raft.commit_index)

    def _end_phase(self, committed: int) -> None:
        admission, self._timer = self._admission, None
        if admission.is_paused:
            admission.resume()
        elif self._is_learner_behind(committed):
            admission.is_paused = True
        else:
            return
        self._start_phase()

    def _is_learner_behind(self, index: int) -> bool:
        now, timeout = self._loop.time(), self._raft.config.election_timeout
        since = [
            self._behind_since.setdefault(peer.id, now)
            for peer in self._raft.status().peers
            if peer.is_learner and peer.match < index and peer.silent_for < timeout
        ]
        return any(now - time < CATCH_UP_TIME for time in since)

    def _start(self, number: int) -> None:
        self._execute(self._waiting.pop(number), partial(self._answered, number))

    def _answered(self, number: int, answer: Answer) -> None:
        self._admission.release(number)
        if (reply := self._replies.pop(number, None)) is not None:
            reply(answer)
