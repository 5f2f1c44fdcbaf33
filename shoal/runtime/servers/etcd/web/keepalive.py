"""gRPC keepalive: the server pings clients to detect dead connections, and limits client pings.

Source: gRPC proposals A8 (client-side keepalive) and A9 (server-side connection management).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from math import inf
from typing import Final

from shoal.runtime.servers.etcd.http2.connection import Connection
from shoal.runtime.servers.etcd.settings import Keepalive

#: The maximum number of client pings that may violate the minimum ping interval. One more such ping
#: closes the connection. The count is reset whenever the server sends a response.
STRIKES_MAX: Final = 2


class KeepaliveMonitor:
    """The keepalive state of one connection.

    Args:
        settings: The keepalive intervals and timeout.
        ping: Sends a ping.
        abort: Closes the connection.
    """

    def __init__(
        self, settings: Keepalive, ping: Callable[[], None], abort: Callable[[], None]
    ) -> None:
        self._settings = settings
        self._ping = ping
        self._abort = abort
        self._loop = asyncio.get_running_loop()
        self._timer: asyncio.TimerHandle | None = None
        self._received_at = self._loop.time()
        self._client_ping_at = -inf
        self._strikes = 0

    def start(self) -> None:
        """Start pinging the client whenever it is idle, unless the settings disable such pings."""
        if self._settings.interval and self._settings.timeout:
            self._check(-inf)

    def stop(self) -> None:
        """Stop monitoring."""
        if self._timer is not None:
            self._timer.cancel()

    def received(self) -> None:
        """Record that the client has sent bytes."""
        self._received_at = self._loop.time()

    def is_flooding(self, connection: Connection) -> bool:
        """Count the client's new pings; return whether the client exceeds the ping rate limit."""
        pings, connection.pings = connection.pings, 0
        is_early = self._received_at - self._client_ping_at < self._settings.min_time
        self._client_ping_at = self._received_at
        if connection.sender.has_responded:  # clients ping after data to measure the bandwidth
            connection.sender.has_responded, self._strikes = False, 0
        elif is_early:
            self._strikes += pings
        return self._strikes > STRIKES_MAX

    def _check(self, pinged_at: float) -> None:
        now, due = self._loop.time(), self._received_at + self._settings.interval
        if self._received_at < pinged_at:
            self._abort()
        elif now < due:
            self._timer = self._loop.call_at(due, self._check, -inf)
        else:
            self._ping()
            self._timer = self._loop.call_later(self._settings.timeout, self._check, now)
