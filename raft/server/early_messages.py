"""A buffer for messages that arrive before the entries that they depend on.

This module holds those messages and limits how long a gap may last.

Datagrams and multi-connection transports reorder messages. Without this buffer, each early message
would be rejected, and the leader would resend everything in flight. Buffering a message is
equivalent to receiving it later, so the protocol is unaffected.

A gap that lasts longer than a heartbeat interval counts as a loss, and is reported to the leader.
"""

from __future__ import annotations

from raft.messages import AppendEntries, TimeoutNow
from raft.server.core import Core


class EarlyMessages:
    """The messages of the current leader that wait for entries.

    Attributes:
        messages: The messages with their sizes, by the index that the log has to reach first. At
            most as many as a leader has in flight: `Config.inflight_messages_max`, with
            `Config.inflight_size_max` bytes.
    """

    def __init__(self, core: Core) -> None:
        self._core = core
        self.messages: dict[int, tuple[AppendEntries | TimeoutNow, int]] = {}
        self._size = 0
        self._term = 0
        # When the gap opened, or when it was last reported to the leader.
        self._since = 0.0

    def keep(self, message: AppendEntries | TimeoutNow, index: int, size: int) -> bool:
        """Keep a message if the log has yet to reach `index`; return whether it is kept.

        It is not kept if the gap lasts too long, or if too many are kept already.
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
        """Remove and return the first message, if the log has caught up with it; else None."""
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
        """Drop what a former leader sent."""
        self.messages.clear()
        self._size = 0
