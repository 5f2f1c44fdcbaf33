"""The exceptions of the `serfevents` package.

If an input method rejects a call by raising an exception, the state machine is unchanged. The
functions that decode a peer's message raise `DecodeError`. The state machine's input methods catch
that exception, and usually emit a `PayloadRejected` event instead.
"""

from __future__ import annotations


def reduce_error(error: Exception) -> tuple[object, ...]:
    """Pickle or copy an exception without its `__init__`, which may not accept `args`."""
    return _restore, (type(error), error.args), error.__dict__


class SerfEventsError(Exception):
    """Base class of this package's exceptions."""

    def __reduce__(self) -> tuple[object, ...]:
        return reduce_error(self)


class DecodeError(SerfEventsError):
    """A peer's message or a line of a snapshot file is malformed or exceeds a limit.

    Attributes:
        reason: A stable identifier for counters and events, such as `malformed` or `too-large`.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class InvalidExpression(SerfEventsError):
    """A tag filter's regular expression is invalid, or is too large or costly to match.

    Attributes:
        reason: A stable identifier for counters and events, such as `invalid-escape` or
            `too-large`.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class PayloadTooLarge(SerfEventsError):
    """An event, a query, a response or a member's tags exceed the size limit.

    Attributes:
        what: The kind of payload: `user event`, `query`, `response` or `tags`.
        size: The size in bytes after encoding. If a user event's name and payload alone exceed
            `limit`, the value is their combined size instead.
        limit: The maximum size in bytes.
    """

    def __init__(self, what: str, size: int, limit: int) -> None:
        # Here and in `QueueFull`, `super()` may be memberlist's class, which takes other arguments.
        SerfEventsError.__init__(
            self, f"the size of the {what} is {size} bytes, which exceeds the limit of {limit}"
        )
        self.what = what
        self.size = size
        self.limit = limit


class QueueFull(SerfEventsError):
    """A bounded queue is full; retry after some broadcasts have been sent or queries have ended.

    Attributes:
        queue: The kind of entries in the queue, such as `queries`.
        limit: The capacity of the queue.
    """

    def __init__(self, queue: str, limit: int) -> None:
        SerfEventsError.__init__(self, f"the queue of {queue} is full: its limit is {limit}")
        self.queue = queue
        self.limit = limit


class UnknownQuery(SerfEventsError):
    """The query is unknown, has already been answered, or has expired.

    Attributes:
        query: The query number that was passed to `respond`.
        reason: `unknown`, `answered`, `expired` or `received by another member`. The reason
            `received by another member` means that `respond` was given a query that a different
            `SerfEvents` instance emitted.
    """

    def __init__(self, query: int, reason: str) -> None:
        super().__init__(f"cannot respond to query {query}: {reason}")
        self.query = query
        self.reason = reason


class UnsupportedVersion(SerfEventsError):
    """The configured Serf protocol version does not support the requested kind of message.

    Attributes:
        what: The message that needs a later version, such as `a query`.
        needed: The lowest protocol version that supports the message.
    """

    def __init__(self, what: str, needed: int) -> None:
        super().__init__(f"{what} needs Serf protocol version {needed} or later")
        self.what = what
        self.needed = needed


class RotationRunning(SerfEventsError):
    """A gossip key rotation is already in progress; only one rotation can run at a time."""


class NotRunning(SerfEventsError):
    """The member has left, is leaving, or was shut down."""


def _restore(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)
