"""A subset of Serf's protocol that lets a plain `Memberlist` act as a member of a Serf cluster.

Serf is built on top of memberlist. Serf puts tags in the node metadata, adds its state to every
push/pull exchange, and broadcasts a *leave intent* message before a member leaves. Without the
intent, Serf reports a departed member as failed. This module implements only the push/pull state
and the leave intent; `serfevents` implements the whole protocol.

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
    """The minimal subset of Serf's protocol that a demo member needs to join a Serf cluster.

    The only mutable state is the Lamport clock for join and leave messages.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.clock = 1  # Lamport time: greater than all received ones

    def state(self, join: bool) -> bytes:
        """Encode this member's state for a Serf push/pull, with Lamport clocks but no events."""
        del join
        return encode_state(PushPull(self.clock, {self.name: 1}, event_ltime=1, query_ltime=1))

    def hear(self, payload: bytes) -> None:
        """Advance the local Lamport clock past the time in a join, leave or push/pull message."""
        if payload and payload[0] in _TIMED:
            with suppress(DecodeError):
                heard = take_uint(decode_fields(payload[1:]), b"LTime", 2**63 - 1)
                self.clock = max(self.clock, heard + 1)

    def leave_intent(self) -> bytes:
        """Advance the Lamport clock, and return the Serf leave intent to broadcast."""
        self.clock += 1
        return encode_leave(LeaveIntent(self.clock, self.name, prune=False))
