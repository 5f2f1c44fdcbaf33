"""Asks the other servers to pause their commands, so that this server can catch up with the log.

An overloaded server admits as many commands as its own application can apply. A server that also
runs reads would fall ever further behind, and a restarted one would stay behind. One that lags for
another reason sends no notice, so a faulty server does not slow its cluster.
"""

from __future__ import annotations

from math import inf
from typing import Final

from raft.messages import ProposeResponse, lag_notice, noticed_lag
from raft.raft import Raft
from raft.statemachine.overload.admission import Admission

# Durations, as fractions of the request timeout.
#: The lag from which a server sends notices. A shorter one is normal under load.
_LAG_MIN: Final = 0.075
#: The time between two notices: half of a pause's turn, so that no turn is missed.
_INTERVAL: Final = 0.025
#: The time to catch up, in request timeouts or in lags. It bounds the cost of a slow server.
_CATCH_UP: Final = 6
#: The part of the lag that reads must have caused. Pauses would not help a faulty application.
_READ_SHARE: Final = 0.25


class LagNotices:
    """Sends and receives the notices of one server.

    Attributes:
        is_active: Whether this server sends notices.
        read_time: The seconds that reads have taken since this server fell behind.
    """

    def __init__(self, raft: Raft, admission: Admission) -> None:
        self._raft = raft
        self._admission = admission
        self.is_active = True
        self.read_time = 0.0
        self._sent_at = -inf
        self._catch_up_until = -inf  # Until then, any lag justifies a notice.
        # Entries that commit until then form the backlog of a restart or a snapshot.
        self._backlog_until = -inf

    def start_catching_up(self, now: float) -> None:
        timeout = self._admission.queue.timeout
        self._backlog_until, self._catch_up_until = now + timeout, now + _CATCH_UP * timeout

    def on_committed(self, now: float) -> None:
        # A backlog can be a single long task, during which `on_applied` is not called.
        if now < self._catch_up_until:
            self._send_if_behind(now)

    def on_applied(self, lag: float, now: float) -> None:
        """Record that entries were applied `lag` seconds after their commit."""
        if now - lag < self._backlog_until:
            self._catch_up_until = max(self._catch_up_until, now + _CATCH_UP * lag)
        if self.read_time or now < self._catch_up_until:
            self._send_if_behind(now)

    def _send_if_behind(self, now: float) -> None:
        raft, timeout = self._raft, self._admission.queue.timeout
        lag = self._admission.apply_delay(now)
        if lag < _INTERVAL * timeout:
            self.read_time = 0.0
        elif (
            self.is_active
            and lag > _LAG_MIN * timeout
            and (self.read_time > _READ_SHARE * lag or now < self._catch_up_until)
            and now - self._sent_at >= _INTERVAL * timeout
        ):
            self._sent_at = now
            for server in raft.configuration.members:
                if server != raft.id:
                    raft._core.send(lag_notice(server, raft.id, raft.term, lag))  # noqa: SLF001

    def receive(self, message: ProposeResponse, now: float) -> None:
        lag, raft = noticed_lag(message), self._raft
        if (
            lag is not None
            and message.term == raft.term
            and message.source in raft.configuration.members
        ):
            self._admission.pause_for(lag, now)
