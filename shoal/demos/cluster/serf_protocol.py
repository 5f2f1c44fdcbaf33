"""The part of Serf's protocol that a plain memberlist needs in a Serf pool.

Serf uses memberlist's application-defined payloads. It puts tags in the metadata, adds its state to
every push/pull, and broadcasts an *intent* before a leave. Without the intent, Serf reports a
departed member as failed. This module implements only that minimum; `serfevents` implements the
whole protocol.

Source: Serf's `messages.go`, `delegate.go`.
"""

from __future__ import annotations

from contextlib import suppress

from serfevents import DecodeError
from serfevents.wire.codec import encode_leave
from serfevents.wire.dialect import decode_fields, take_uint
from serfevents.wire.messages import LeaveIntent, MessageType, PushPull
from serfevents.wire.states import encode_state

#: Versions of Serf's protocol (`app_versions`): lowest, highest, and the one in use.
SERF_VERSIONS = (2, 5, 5)

_TIMED = (MessageType.LEAVE, MessageType.JOIN, MessageType.PUSH_PULL)


class SerfGuest:
    """One member's Lamport clock for Serf membership, and the three messages that use it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.clock = 1  # Lamport time: greater than all received ones

    def state(self, join: bool) -> bytes:
        """Return the local push/pull state for `user_state`: clocks, but no events."""
        del join
        return encode_state(PushPull(self.clock, {self.name: 1}, event_ltime=1, query_ltime=1))

    def hear(self, payload: bytes) -> None:
        """Advance the Lamport clock past the time in a peer's message or push/pull state."""
        if payload and payload[0] in _TIMED:
            with suppress(DecodeError):
                heard = take_uint(decode_fields(payload[1:]), b"LTime", 2**63 - 1)
                self.clock = max(self.clock, heard + 1)

    def leave_intent(self) -> bytes:
        """Return the message to broadcast before leaving."""
        self.clock += 1
        return encode_leave(LeaveIntent(self.clock, self.name, prune=False))
