"""The exceptions of the `memberlist` package.

If a method of `Memberlist` rejects a call by raising an exception, the state machine is unchanged.
This guarantee does not cover an exception that one of the application's callbacks raises.

The application sees `DecodeError` only if it calls a decoding or decryption function directly, such
as those in `memberlist.wire`. The state machine instead reports invalid data from a peer with an
event, such as `PacketRejected` or `StreamRejected`.
"""

from __future__ import annotations


def reduce_error(error: Exception) -> tuple[object, ...]:
    """Pickle or copy an exception without its `__init__`, which may not accept `args`."""
    return _restore, (type(error), error.args), error.__dict__


class MemberlistError(Exception):
    """Base class of this package's exceptions."""

    def __reduce__(self) -> tuple[object, ...]:
        return reduce_error(self)


class DecodeError(MemberlistError):
    """Input from a peer violates the protocol or exceeds a configured limit.

    Attributes:
        reason: A stable identifier for counters and events, such as `truncated` or `too-large`.
    """

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{reason}: {detail}" if detail else reason)
        self.reason = reason


class UnknownMember(MemberlistError):
    """The named member is unknown, is dead, or has left."""

    def __init__(self, name: str) -> None:
        super().__init__(f"the member {name!r} is unknown, is dead, or has left")
        self.name = name


class PayloadTooLarge(MemberlistError):
    """A payload or a member's metadata exceeds the size limit.

    Attributes:
        size: The actual size in bytes.
        limit: The maximum size in bytes.
    """

    def __init__(self, size: int, limit: int) -> None:
        super().__init__(f"the payload of {size} bytes exceeds the limit of {limit} bytes")
        self.size = size
        self.limit = limit


class StateTooLarge(MemberlistError):
    """A change would take the members' state beyond a limit.

    Attributes:
        setting: The field of `Config` that sets the limit.
        size: The size that the change would lead to, in bytes.
        limit: The maximum size in bytes.
    """

    def __init__(self, setting: str, size: int, limit: int) -> None:
        super().__init__(f"the state would have {size} bytes, but {setting} allows {limit}")
        self.setting = setting
        self.size = size
        self.limit = limit


class QueueFull(MemberlistError):
    """Too many broadcasts, pings or streams are pending; retry when some of them have finished.

    Attributes:
        limit: The capacity of the queue.
    """

    def __init__(self, queue: str, limit: int) -> None:
        super().__init__(f"the queue of {queue} is full: its limit is {limit}")
        self.queue = queue
        self.limit = limit


class KeyringError(MemberlistError):
    """A keyring operation is not possible with the installed keys.

    This exception is raised on an attempt to select a primary key that is not installed, to remove
    the primary key, or to encrypt with an empty keyring.
    """


class NotRunning(MemberlistError):
    """This member has left the cluster or is leaving; call `rejoin` to become active again."""


def _restore(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)
