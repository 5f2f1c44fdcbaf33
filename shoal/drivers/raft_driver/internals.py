"""What the clients' port and `DriverCoordinator` need of a `RaftDriver`, beyond its public API."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Container
from typing import TYPE_CHECKING, Any

from raft.statemachine import Extended
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.reads import barrier

if TYPE_CHECKING:
    from kvstore.replica import Replica


class Internals:
    """The private side of one driver. It has no state of its own.

    Attributes:
        base: The application, or its base if it is an `Extended`. Only a function that is passed
            to `RaftDriver.read` may access its state.
        is_extended: Whether the application is an `Extended`.
        replica: `base`, if that is a `kvstore.Replica`.
        clients: The record of the remote clients.
        expiries: The certificates whose expiry the metrics report.
    """

    def __init__(self, server: RaftDriver[Any]) -> None:
        self._server = server
        application, self.config, self.settings = server._constructed_with()
        self.clients, self.expiries = server._clients, server._expiries
        self.base = base = application.base if isinstance(application, Extended) else application
        self.is_extended = base is not application
        module = sys.modules.get("kvstore.replica")  # Other applications need no kvstore.
        self.replica: Replica | None = base if module and isinstance(base, module.Replica) else None

    def has_just_founded(self) -> bool:
        """Return whether this run has elected the current leader as the first of an empty cluster.

        That leader's first entry follows the configuration. A restored log begins far above it.
        """
        raft, had_log = self._server._started().machine.raft, self._server._had_log
        return not had_log and raft.voted_for is not None and raft.term_at(2) == raft.term

    def start_command(self, command: bytes) -> asyncio.Future[bytes]:
        """Like `submit`, but return a future of the outcome, which must not be cancelled."""
        runner = self._server._open()
        return runner.request(self._server._loop.create_future(), runner.machine.submit, command)

    def withdraw_command(self, outcome: asyncio.Future[bytes]) -> bool:
        """Drop an unsent command of `start_command`, and return whether it was dropped.

        Its future ends either way.
        """
        return self._server._started().cancel(outcome)

    def start_urgent_barrier(self) -> asyncio.Future[None]:
        """Start a linearizable read without a result, which a flood of reads does not delay."""
        read = barrier()
        read.is_urgent = True
        return self._server._open().read(read)

    def report_progress(self, ranges: Container[tuple[str | None, str | None]]) -> None:
        """Notify the idle watches of these ranges, if the history no longer has their start."""
        self._server._watch_hub().report_progress(ranges)
