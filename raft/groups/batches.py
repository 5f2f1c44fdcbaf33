"""Collects the messages and disk writes of all groups, and combines them into outputs."""

from __future__ import annotations

from collections import deque
from typing import Any

from raft.codec import encode_batches
from raft.errors import UnknownSequence
from raft.groups.identity import Record, host_of
from raft.groups.notices import Notice, encode_notices
from raft.groups.outputs import Output, SendFrame
from raft.messages import Message
from raft.outputs import Persist, PersistGroups


class Batches:
    """The output queue of a host, and the messages and writes that are not queued yet.

    Attributes:
        deleting: Groups whose deletion is not durable yet, with the `seq` that deletes each.
    """

    def __init__(self, frame_size_max: int) -> None:
        self.outputs: deque[Output] = deque()
        self.deleting: dict[str, int] = {}
        self._frame_size_max = frame_size_max
        self._messages: dict[str, list[tuple[str, Message]]] = {}
        self._notices: dict[str, dict[Notice, None]] = {}
        self._persists: dict[str, list[tuple[Any, Persist]]] = {}
        self._removed: dict[str, None] = {}
        self._records: dict[str, bytes] = {}
        # Groups whose first state is not durable yet, with the `seq` that stores each.
        self._storing: dict[str, int] = {}
        self._seq = 0
        # For each unconfirmed `PersistGroups`: its `seq`, and the last `seq` of each writer in it.
        self._writes: deque[tuple[int, dict[Any, int]]] = deque()

    def send(self, group: str, message: Message) -> None:
        """Add a Raft message to the next frame for its host."""
        self._messages.setdefault(host_of(message.to), []).append((group, message))

    def notify(self, notice: Notice) -> None:
        """Add a notice to the next frame for its host, unless it is already there."""
        self._notices.setdefault(host_of(notice.to), {})[notice] = None

    def persist(self, group: str, writer: object, persist: Persist) -> None:
        """Add a write. `confirm` returns `writer` once the write is durable."""
        self._persists.setdefault(group, []).append((writer, persist))

    def persist_first(self, group: str, writer: object, persist: Persist) -> None:
        """Add an initial member's first write, and discard the group's notices until it is durable.

        A notice would make other hosts delete their replicas of an earlier generation.
        """
        self.persist(group, writer, persist)
        self._storing[group] = self._seq + 1

    def store(self, group: str, record: Record) -> None:
        self._records[group] = record.encode()

    def delete(self, group: str, record: Record) -> None:
        """Delete a group's log, and replace its record in the same write."""
        self._persists.pop(group, None)
        self._removed[group] = None
        self.deleting[group] = self._seq + 1
        self.store(group, record)

    def flush(self) -> None:
        """Queue the frames, and then one write, so that peers write in parallel with this host."""
        outputs, size_max = self.outputs, self._frame_size_max
        for to, pending in self._notices.items():
            notices = [notice for notice in pending if notice.group not in self._storing]
            outputs.extend(SendFrame(to, frame) for frame in encode_notices(notices, size_max))
        for to, messages in self._messages.items():
            outputs.extend(SendFrame(to, frame) for frame in encode_batches(messages, size_max))
        self._notices.clear()
        self._messages.clear()
        if self._persists or self._records:
            self._seq += 1
            pairs = [(group, pair) for group, each in self._persists.items() for pair in each]
            self._writes.append((self._seq, {writer: each.seq for _, (writer, each) in pairs}))
            persists = tuple((group, persist) for group, (_, persist) in pairs)
            records = tuple(self._records.items())
            outputs.append(PersistGroups(self._seq, persists, tuple(self._removed), records))
            self._persists, self._removed, self._records = {}, {}, {}

    def check_sequence(self, seq: int) -> None:
        """Raise `UnknownSequence` unless the driver has received the write `seq`."""
        fetched = self._seq - sum(type(output) is PersistGroups for output in self.outputs)
        if type(seq) is not int or not 0 < seq <= fetched:
            raise UnknownSequence(f"poll has not returned a PersistGroups with seq {seq!r}")

    def confirm(self, seq: int) -> tuple[dict[Any, int], list[str]]:
        """Return each writer's last durable `Persist.seq`, and the groups that are now deleted."""
        writers: dict[Any, int] = {}
        while self._writes and self._writes[0][0] <= seq:
            writers.update(self._writes.popleft()[1])
        if self._storing:
            self._storing = {group: at for group, at in self._storing.items() if at > seq}
        deleted = [group for group, at in self.deleting.items() if at <= seq]
        for group in deleted:
            del self.deleting[group]
        return writers, deleted
