"""The errors of the store and its recipes; all are `ShoalError`s."""

from __future__ import annotations

from shoal.errors import Refused, ShoalError


class NoAnswer(ShoalError, TimeoutError):
    """No server responded in time; nothing was changed.

    Attributes:
        sent: Whether a server may have received the request.
    """

    def __init__(self, why: str, *, sent: bool) -> None:
        super().__init__(f"the store did not answer in time: {why}")
        self.sent = sent


class OutcomeUnknown(ShoalError, TimeoutError):
    """The write may or may not have been applied: read the keys before you repeat it."""


class StoreRefused(Refused):
    """The store rejected the command, which had no effect.

    Attributes:
        refusal: The `kvstore.Refusal`; None if the command could not be decoded.
    """

    def __init__(self, why: str, refusal: object = None) -> None:
        super().__init__(why)
        self.refusal = refusal


class Conflict(StoreRefused):
    """Another client has changed the key since it was read: read it again."""


class ResponseTooLarge(ShoalError):
    """The transaction was applied, but what it read is too large to return: do not repeat it."""


class LockLost(ShoalError):
    """A lock, permit, leadership or job was lost while held; another client may have it now."""


class LockTimeout(ShoalError, TimeoutError):
    """A lock, permit, leadership or job was not granted within the `timeout`."""


class WatchLost(ShoalError):
    """The store cannot deliver every change that the watch has missed: start a new watch."""
