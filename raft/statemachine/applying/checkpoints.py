"""The checkpoints of an application that stores its own state.

A checkpoint is a snapshot header (see `replicated.state`), followed by msgpack arrays, called
increments:

    cluster ID, index, term, CRC-32 of the entry at the index or nil,
    [[index, timestamp or session request without its command, response or nil], ...],
    the record of versions, or nil if it is unchanged

A complete checkpoint has one increment without requests. A header alone is also valid.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final
from zlib import crc32

import msgpack
from attrs import astuple, frozen

from raft.entries import Entries
from raft.errors import StoredInvalid
from raft.sessions.requests import Command, decode_request, encode_request
from raft.statemachine.replicated.clock import STAMP
from raft.statemachine.replicated.control import Control
from raft.statemachine.replicated.state import (
    REQUEST,
    REQUEST_OFFSET,
    SessionState,
    read_clock,
    read_control,
    read_header,
)
from raft.stored import Snapshot, Stored

#: Increments are replaced by a complete checkpoint once they exceed both its size and this size.
INCREMENTS_BYTES: Final = 64 * 1024


@frozen
class Position:
    """The last entry that a checkpoint includes. "", 0 and None stand for unknown values."""

    cluster_id: str = ""
    index: int = 0
    term: int = 0
    checksum: int | None = None

    def conflict(self, stored: Stored) -> str:
        """Return why this position is not in the stored log, or "" if it may be."""
        snapshot, entries, index = stored.snapshot, stored.entries, self.index
        ids = {each.cluster_id for _, each in entries.marks if each is not None}
        last, term, checksum = entries.last_index if entries else 0, 0, None
        if snapshot is not None:
            ids.add(snapshot.configuration.cluster_id)
            last = max(last, snapshot.index)
        if snapshot is not None and index <= snapshot.index:
            term = snapshot.term if index == snapshot.index else 0
        elif entries.first_index <= index <= last:
            term = entries.term_at(index)
            checksum = crc32(entries.payloads[index - entries.first_index])
        if index > last:
            return f"it includes entry {index}, but the log ends at entry {last}"
        if self.cluster_id and ids - {"", self.cluster_id}:
            return f"it comes from the cluster {self.cluster_id}"
        is_other_term = term and self.term not in (0, term)
        if is_other_term or (checksum is not None and self.checksum not in (None, checksum)):
            return f"it includes a different entry {index}"
        return ""


class Checkpoints:
    """Loads and saves the checkpoints of `state` with the methods of `application`.

    Attributes:
        requests: The entries applied since the last checkpoint, as (index, entry, response). The
            response is None unless a command was executed. The list is None if the application
            has no `append_checkpoint`.
    """

    def __init__(
        self, application: Any, state: SessionState, call: Callable[[str, Control, bytes], object]
    ) -> None:
        self._call = call
        self._state = state
        self._position = Position()
        self.requests: list[tuple[int, bytes, bytes | None]] | None = None
        if hasattr(application, "append_checkpoint"):
            self.requests = []
        # The bytes of increments that may still be appended.
        self._room = 0
        if checkpoint := application.load_checkpoint():
            self._load(checkpoint)
        self._control, self._sessions_max = state.control, state.sessions.sessions_max

    def _load(self, checkpoint: bytes) -> None:
        state = self._state
        state.index, state.sessions, offset = read_header(checkpoint)
        state.adopt(read_control(checkpoint))
        state.clock = read_clock(checkpoint)
        self._position = Position(index=state.index)
        data = checkpoint[offset:]
        increments, end = msgpack.Unpacker(max_buffer_size=len(data)), 0
        increments.feed(data)
        try:
            for increment in increments:
                self._replay(*increment)
                end = increments.tell()
        except (ValueError, TypeError):
            end = -1
        if end != len(data):
            raise ValueError(
                "the checkpoint is damaged: `load_checkpoint` must return the last complete"
                " checkpoint, followed by each later increment in order"
            )

    def _replay(self, *increment: Any) -> None:
        *fields, requests, control = increment
        state, position = self._state, Position(*fields)
        if position.index < state.index:
            raise ValueError("out of order")
        for index, request, response in requests:
            if request[:1] == STAMP:
                state.clock.advance(request)
            else:
                state.sessions.apply(index, request)
            if response is not None:
                state.sessions.executed(response)
        if control is not None:
            state.adopt(Control.decode(control))
        self._position, state.index = position, position.index

    def check(self, stored: Stored) -> None:
        """Raise `StoredInvalid` unless the loaded checkpoint belongs to the stored log."""
        if conflict := self._position.conflict(stored):
            raise StoredInvalid(
                f"the application's checkpoint does not belong to the log: {conflict}. Restore the"
                " matching log, or erase the application's data. To start a new cluster from that"
                " data instead, erase the log and the checkpoint"
            )

    def applied(self, entries: Entries, last: int) -> None:
        """Record that `entries` are applied up to the index `last`."""
        cluster_id = self._position.cluster_id
        for index, configuration in entries.marks:
            if configuration is not None and index <= last:
                cluster_id = configuration.cluster_id or cluster_id
        checksum = crc32(entries.payloads[last - entries.first_index])
        self._position = Position(cluster_id, last, entries.term_at(last), checksum)

    def restored(self, snapshot: Snapshot) -> None:
        """Record that `snapshot` has replaced the state."""
        self._position = Position(snapshot.configuration.cluster_id, snapshot.index, snapshot.term)
        self._room = 0

    def save(self) -> None:
        """Pass the application an increment if possible, and otherwise a complete checkpoint."""
        state, position, requests = self._state, astuple(self._position), self.requests
        if self._sessions_max != state.sessions.sessions_max:  # An increment cannot hold it.
            self._sessions_max, self._room = state.sessions.sessions_max, 0
        if requests is not None and self._room > 0:
            control = None if state.control is self._control else state.control.encode()
            changes = [
                (index, request, response)
                for index, entry, response in requests
                if (request := entry if entry[:1] == STAMP else _without_command(entry))
            ]
            increment = msgpack.packb((*position, changes, control))
            self._call("append_checkpoint", state.control, increment)
            self._room -= len(increment)
        else:
            checkpoint = state.header() + msgpack.packb((*position, (), None))
            self._call("save_checkpoint", state.control, checkpoint)
            self._room = max(INCREMENTS_BYTES, len(checkpoint))
        self._control = state.control
        if requests:
            requests.clear()


def _without_command(entry: bytes) -> bytes:
    """Return a request with the same effect on the sessions as `entry`; b"" if it has none."""
    try:
        request = decode_request(entry[REQUEST_OFFSET:] if entry[:1] == REQUEST else b"")
    except ValueError:
        return b""
    if isinstance(request, Command):
        request = Command(request.session, request.serial, request.acknowledged, b"")
    return encode_request(request)
