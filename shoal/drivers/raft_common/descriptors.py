"""Lets a driver's threads outlast a shortage of file descriptors, as a crowd of clients causes."""

from __future__ import annotations

import time
from collections.abc import Callable
from threading import get_ident
from typing import Final

from shoal.drivers.raft_common.log_messages import ServerLog

#: The seconds between two attempts. A listener competes for each descriptor that becomes free.
_INTERVAL: Final = 0.01
_PROBLEM: Final = (
    "the storage waits for a free file descriptor: limit the connections, or raise `ulimit -n`"
)


class WaitAbandoned(OSError):
    """The driver stopped during a wait. Like a job that was still queued, this is no failure."""


class DescriptorWait:
    """The waits of one driver's threads. Any thread may use it."""

    def __init__(self, name: str, is_stopped: Callable[[], bool]) -> None:
        self._log, self._is_stopped = ServerLog(name), is_stopped
        self._waiting: set[int] = set()

    @property
    def problem(self) -> str:
        """Why a thread waits, or ""."""
        return _PROBLEM if self._waiting else ""

    def __call__(self, error: OSError | None) -> None:
        """Pause before an `open` is repeated after `error`. None ends the wait."""
        if error is None:
            self._waiting.discard(get_ident())
        elif self._is_stopped():
            raise WaitAbandoned(*error.args) from error
        else:
            self._waiting.add(get_ident())
            self._log.recurring(_PROBLEM, f"{_PROBLEM} ({error})", time.monotonic())
            time.sleep(_INTERVAL)
