"""The errors of a node's store; all are `ShoalError`s."""

from __future__ import annotations

from shoal.errors import Refused, ShoalError


class NoAnswer(ShoalError, TimeoutError):
    """No server answered in time; nothing was changed.

    Attributes:
        sent: Whether a server may have received the request.
    """

    def __init__(self, why: str, *, sent: bool) -> None:
        super().__init__(f"the store did not answer in time: {why}")
        self.sent = sent


class OutcomeUnknown(ShoalError, TimeoutError):
    """The command may have been executed, or not: read the keys before you send it again."""


class StoreRefused(Refused):
    """The store refused the command, and has changed nothing.

    Attributes:
        refusal: The refusal of `kvstore`; None if the command could not be read.
    """

    def __init__(self, why: str, refusal: object = None) -> None:
        super().__init__(why)
        self.refusal = refusal


class Conflict(StoreRefused):
    """Another client has changed the key meanwhile: read it again."""


class LockLost(ShoalError):
    """Another client has the lock now, or may have it: the body of `async with` was cancelled."""


class WatchLost(ShoalError):
    """The store no longer keeps all the changes that the watch has not seen: start a new one."""
