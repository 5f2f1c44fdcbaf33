"""Asks the other servers to pause their commands, so that this server can catch up with the log.

An overloaded server admits as many commands as its own application can apply. A server that also
runs reads would fall ever further behind, and a restarted one would stay behind. One that lags for
another reason sends no notice, so a faulty server does not slow its cluster.

A notice is a `ProposeResponse` to request 0, with the lag in milliseconds as its `first_index`.
No `Propose` has that number, so `Raft` and Shoal 0.7 ignore the notice.
"""

from __future__ import annotations

from math import inf
from typing import Final

from raft.messages import ProposeResponse
from raft.raft import Raft
from raft.statemachine.admission import Admission

# Durations, as fractions of the request timeout.
_LAG_MIN: Final = 0.075
_INTERVAL: Final = 0.025
_CATCH_UP: Final = 6
#: The part of the lag that reads must have caused.
_READ_SHARE: Final = 0.25


class LagNotices:
    """Sends and receives the notices of one server.

    Attributes:
        read_time: The seconds that reads have taken since this server fell behind.
        catch_up_until: Until then, any lag justifies a notice.
        backlog_until: Entries that commit until then form the backlog of a restart or a snapshot.
            None once they are applied.
    """

    def __init__(self, raft: Raft, admission: Admission) -> None:
        self._raft = raft
        self._admission = admission
        self._sent_at = self.catch_up_until = -inf
        self.backlog_until: float | None = None
        self.read_time = 0.0

    def start_catching_up(self, now: float) -> None:
        timeout = self._admission.queue.timeout
        self.backlog_until, self.catch_up_until = now + timeout, now + _CATCH_UP * timeout

    def extend_catch_up(self, backlog_until: float, now: float) -> None:
        """Allow time to make up for a long backlog. Call it before `Admission.on_applied`."""
        lag = self._admission.apply_delay(now)
        if now - lag < backlog_until:
            self.catch_up_until = max(self.catch_up_until, now + _CATCH_UP * lag)
        else:
            self.backlog_until = None

    def send_if_behind(self, now: float) -> None:
        raft, timeout = self._raft, self._admission.queue.timeout
        lag = self._admission.apply_delay(now)
        if lag < _INTERVAL * timeout:
            self.read_time = 0.0
        elif (
            lag > _LAG_MIN * timeout
            and (self.read_time > _READ_SHARE * lag or now < self.catch_up_until)
            and now - self._sent_at >= _INTERVAL * timeout
        ):
            self._sent_at = now
            for server in raft.configuration.members:
                if server != raft.id:
                    notice = ProposeResponse(server, raft.id, raft.term, 0, 0, int(1000 * lag))
                    raft._core.send(notice)  # noqa: SLF001

    def receive(self, notice: ProposeResponse, now: float) -> None:
        if notice.term == self._raft.term and notice.source in self._raft.configuration.members:
            self._admission.pause_for(notice.first_index / 1000, now)
