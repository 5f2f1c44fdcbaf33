"""Wakes the watches whose keys may have changed. The watches then read the history themselves.

Hints arrive as notifications, and from one poll that all watches of a client share. A poll also
makes the database delete what has expired, and admit the jobs that `enqueue` has added.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from math import inf
from typing import Any, Final

from shoal.base.engine.mailbox import resolve
from shoal.errors import ShoalError
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.postgresql.sender import Sender

#: Maximum seconds between polls while notifications arrive. A hint can ask for an earlier poll.
LISTENING_INTERVAL = 5.0

#: The shortest and the longest interval between polls without notifications, in seconds. Between
#: them, the interval is a quarter of the time since the client last wrote or saw a change.
POLL_MIN, POLL_MAX = 0.005, 1.25

#: Seconds from an expiry to the poll, in which another client's call may do the work.
EXPIRY_DELAY: Final = 0.05

#: The number of hexadecimal digits to which `hint` in routines.sql cuts a key.
_DIGITS: Final = 200


class Hints:
    """The waiting watches of one client. Use it on the background I/O thread."""

    def __init__(self, backend: BackgroundStore, sender: Sender[Any]) -> None:
        self._backend, self._sender = backend, sender
        self._watches: dict[asyncio.Future[None], tuple[str, str]] = {}
        self._revision = 0  # the hints up to this revision have been delivered
        self._polled = self._active = -inf
        self._due = inf
        self._poller: asyncio.Task[None] | None = None
        self._alarm: asyncio.Future[None] | None = None

    @contextmanager
    def subscribe(self, low: str, high: str) -> Iterator[asyncio.Future[None]]:
        """Yield a future that completes when a key from `low` to `high` may have changed."""
        changed = asyncio.get_running_loop().create_future()
        self._watches[changed] = low[:_DIGITS], high
        if self._poller is None:
            self._poller = self._backend.spawn(self._poll())
        try:
            yield changed
        finally:
            del self._watches[changed]

    def expect_changes(self) -> None:
        """Poll more often for a while, because one change tends to follow another."""
        self._active = asyncio.get_running_loop().time()
        if not self._is_listening():
            self._reschedule()

    def on_notification(self, payload: bytes | None) -> None:
        """Handle a notification, or None for the loss of the connection."""
        if payload is None:
            self._polled = -inf
            self._reschedule()
        else:
            with suppress(ValueError, TypeError):  # any role that knows the channel can notify
                self._deliver(*json.loads(payload))

    def wake_all(self) -> None:
        """Make every watch read the history."""
        for changed in self._watches:
            resolve(changed)

    def _deliver(self, since: int, revision: int, due: int | None, keys: Any) -> None:
        if since <= self._revision < revision:
            self._revision = revision
        for changed, (low, high) in self._watches.items():
            if keys is None or any(low <= key < high for key in keys):
                resolve(changed)
        before = self._due
        self._due = inf if due is None else asyncio.get_running_loop().time() + due / 1000
        if self._due + EXPIRY_DELAY < before:
            self._reschedule()

    def _is_listening(self) -> bool:
        return self._sender.connection is not None and self._sender.connection.is_listening

    def _reschedule(self) -> None:
        if self._alarm is not None:
            resolve(self._alarm)

    def _next_poll(self) -> float:
        interval = min(max((self._polled - self._active) / 4, POLL_MIN), POLL_MAX)
        if self._polled == -inf:
            return -inf
        interval = LISTENING_INTERVAL if self._is_listening() else interval
        return min(self._polled + interval, self._due + EXPIRY_DELAY)

    async def _poll(self) -> None:
        loop = asyncio.get_running_loop()
        try:
            while self._watches:
                if (when := self._next_poll()) > loop.time():
                    self._alarm = loop.create_future()
                    timer = loop.call_at(when, resolve, self._alarm)
                    await self._alarm
                    timer.cancel()
                    continue
                self._polled, self._due = loop.time(), inf
                try:
                    op = {"op": "hint", "since": self._revision}
                    hint = (await self._sender.call(op, is_write=False))[1]
                except ShoalError:
                    self.wake_all()  # each watch gets the error from its own request
                    await asyncio.sleep(POLL_MAX)
                else:
                    notified, self._revision = self._due, hint[1]
                    self._deliver(*hint)
                    self._due = min(self._due, notified)  # a notification may be newer
        finally:
            self._poller = None
