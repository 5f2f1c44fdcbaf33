"""Lets a new commit index reach a follower with the next entries, which saves a message.

To Raft, a held heartbeat is a delayed message, and a superseded one is lost. Both are safe.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from raft import SendMessage
from raft.messages import AppendEntries, Heartbeat, ProposeResponse, ReadIndexResponse

#: Seconds for which a commit index may wait.
_DELAY: Final = 0.002
#: Seconds after a follower's request in which it is assumed to have callers.
_ACTIVE_FOR: Final = 1.0


class CommitNotices:
    """Holds the heartbeats that carry only a commit index, unless the follower has callers.

    Args:
        transmit: Sends a message.
        on_due: Must call `release`.
    """

    def __init__(self, transmit: Callable[[SendMessage], None], on_due: Callable[[], None]) -> None:
        self._transmit, self._on_due = transmit, on_due
        self._loop = asyncio.get_running_loop()
        self._held: dict[str, SendMessage] = {}
        self._active_until: dict[str, float] = {}
        self._timer: asyncio.TimerHandle | None = None

    def send(self, output: SendMessage, now: float) -> None:
        """Send or hold a message. The messages to one server keep their order."""
        message, held = output.message, self._held
        if type(message) is Heartbeat:
            is_notice = not (message.round or message.quiesce)
            if is_notice and self._active_until.get(message.to, -inf) < now:
                if not held:
                    self._timer = self._loop.call_at(now + _DELAY, self._on_due)
                held[message.to] = output
                return
        elif type(message) is ProposeResponse or type(message) is ReadIndexResponse:
            active = {to: until for to, until in self._active_until.items() if until >= now}
            self._active_until = active | {message.to: now + _ACTIVE_FOR}
        if held and (notice := held.pop(message.to, None)) is not None:
            if not held:
                self.release()
            if type(message) is not AppendEntries and type(message) is not Heartbeat:
                self._transmit(notice)
        self._transmit(output)

    def release(self) -> None:
        """Send the held heartbeats, and stop the timer."""
        if self._timer is not None:
            self._timer.cancel()
        while self._held:
            self._transmit(self._held.popitem()[1])
