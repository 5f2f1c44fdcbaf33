"""A pending leadership transfer, tracked until its outcome is known.

The transfer is still tracked after this server has stepped down, because the outcome depends on
which server is elected next.

Source: Raft dissertation 3.10.
"""

from __future__ import annotations

from raft.outputs import TransferFinished, TransferOutcome
from raft.server.core import Core


class Transfer:
    """The pending leadership transfer. There is at most one at a time.

    Attributes:
        to: The ID of the server that is to become the leader, or None if no transfer is pending.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self._due = 0.0
        self.to: str | None = None

    def begin(self, to: str) -> None:
        """Begin a leadership transfer to the server `to`, replacing any pending transfer."""
        self.end(TransferOutcome.REPLACED)
        self.to = to
        self._due = self._core.now + self._core.config.transfer_limit

    def end(self, outcome: TransferOutcome) -> None:
        """End the pending transfer, if there is one, and report its outcome."""
        if self.to is not None:
            self._core.emit(TransferFinished(self.to, outcome))
            self.to = None

    def leader_changed(self, leader: str | None) -> None:
        """End the pending transfer if a new leader is known."""
        if leader is not None and self.to is not None:
            completed = leader == self.to
            self.end(TransferOutcome.COMPLETED if completed else TransferOutcome.STEPPED_DOWN)

    def next_timeout(self) -> float | None:
        """Return the time at which the transfer times out, or None if no transfer is pending."""
        return None if self.to is None else self._due

    def handle_timeout(self) -> None:
        """Abort the transfer if it has timed out; a leader then resumes normal operation."""
        if self._due <= self._core.now:
            self.end(TransferOutcome.EXPIRED)
