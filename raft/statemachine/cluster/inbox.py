"""Rejects messages that are malformed or come from a cluster with another origin.

A server also tells a leader that tries to add it why it rejects the heartbeats.
"""

from __future__ import annotations

from collections.abc import Callable

from raft.codec import DecodeError, decode
from raft.messages import (
    FOREIGN,
    MISADDRESSED,
    Heartbeat,
    Message,
    ProposeResponse,
    is_rejection,
    rejection,
)
from raft.outputs import MessageRejected, SendMessage
from raft.raft import Raft
from raft.statemachine.cluster.membership import Membership, Mode
from raft.statemachine.outputs import Output
from raft.statemachine.replicated.origin import Origin


class Inbox:
    """Checks the messages of one server before `Raft` receives them.

    Attributes:
        accepts: A predicate of `raft.discovery`, for the messages without this server's origin.
    """

    def __init__(self, raft: Raft, emit: Callable[[Output], None], membership: Membership) -> None:
        self._raft = raft
        self._emit = emit
        self._membership = membership
        self.accepts: Callable[[Message], bool] | None = None

    def decode(self, data: bytes) -> Message | None:
        try:
            return decode(data)
        except DecodeError as error:
            self._reject("", "bytes", error.reason)
            return None

    def admits(self, message: Message, origin: Origin, now: float) -> bool:
        """Return whether `Raft` is to receive the message, which it may still reject."""
        if self.accepts is not None and not self.accepts(message):
            return False
        if origin.is_hidden and getattr(message, "origin", None):
            return False  # It may come from another cluster. The sender retransmits.
        if type(message) is ProposeResponse and is_rejection(message):
            if (message.to, message.cluster_id) == (self._raft.id, self._raft.cluster_id):
                self._membership.on_rejected(message.source, Mode(message.request), now)
            return False
        if is_foreign := origin.is_foreign(message):
            self._reject(message.source, type(message).__name__, "another cluster")
        if type(message) is Heartbeat and not message.match:
            self._explain(message, origin, now, is_foreign=is_foreign)
        return not is_foreign

    def _explain(self, message: Heartbeat, origin: Origin, now: float, *, is_foreign: bool) -> None:
        raft = self._raft
        is_foreign = is_foreign or len({raft.cluster_id, message.cluster_id} - {""}) > 1
        if not is_foreign and message.to == raft.id:
            return
        response = rejection(message, FOREIGN if is_foreign else MISADDRESSED)
        if message.source == raft.id:
            self.admits(response, origin, now)
        else:
            self._emit(SendMessage(response))

    def _reject(self, source: str, kind: str, reason: str) -> None:
        self._raft.stats.reject(reason)
        self._emit(MessageRejected(source, kind, reason))
