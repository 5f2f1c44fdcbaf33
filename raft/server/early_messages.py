"""A follower's buffer for messages from the leader that arrive out of order.

A message is early if it refers to log entries that the follower has not received yet. The follower
buffers the message until those entries arrive.

Datagrams and multi-connection transports reorder messages. Without this buffer, an early
`AppendEntries` would be rejected, and the leader would resend everything in flight. Buffering a
message is equivalent to receiving it later, so the protocol is unaffected.

If the missing entries do not arrive within a heartbeat interval, they are assumed to be lost. The
follower rejects the next early `AppendEntries`, so that the leader resends the entries.
"""

from __future__ import annotations

from raft.messages import AppendEntries, TimeoutNow
from raft.server.core import Core


class EarlyMessages:
    """A follower's buffer for out-of-order messages from the current leader.

    Attributes:
        messages: Maps a log index to a pair (message, size). The message can be handled once the
            follower's log reaches that index. The buffer is full once it holds
            `Config.inflight_messages_max` messages or `Config.inflight_size_max` bytes, which are
            the limits of a leader's in-flight window.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.messages: dict[int, tuple[AppendEntries | TimeoutNow, int]] = {}
        self._size = 0
        self._term = 0
        # When the gap opened, or when it was last reported to the leader.
        self._since = 0.0

    def keep(self, message: AppendEntries | TimeoutNow, index: int, size: int) -> bool:
        """Buffer an out-of-order message until the log reaches `index`.

        Return False if the caller must handle the message now. If another message is already
        waiting for `index`, the new one is dropped and the result is True. `size` is the size of
        the message's entries in bytes.
        """
        core, config, messages = self._core, self._core.config, self.messages
        if index <= core.log.last_index:
            return False
        if self._term != core.term:
            self._forget()
            self._term = core.term
        if not messages:
            self._since = core.now
        elif core.now - self._since >= config.heartbeat_interval:
            self._since = core.now
            return False
        if index not in messages:
            if (
                len(messages) >= config.inflight_messages_max
                or self._size >= config.inflight_size_max
            ):
                return False
            messages[index] = message, size
            self._size += size
        return True

    def pop(self) -> AppendEntries | TimeoutNow | None:
        """Remove and return the next buffered message that can be processed, or return None."""
        first = min(self.messages)
        if self._term != self._core.term:
            self._forget()
        elif first <= self._core.log.last_index:
            message, size = self.messages.pop(first)
            self._size -= size
            self._since = self._core.now
            return message
        return None

    def _forget(self) -> None:
        """Discard all buffered messages, which belong to an earlier term."""
        self.messages.clear()
        self._size = 0
