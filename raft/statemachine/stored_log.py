"""Reads a stopped server's log, without applying it. The snapshot must not be streamed."""

from __future__ import annotations

from collections.abc import Iterator

from raft.sessions.requests import read_request
from raft.statemachine.replicated.clock import unstamped
from raft.statemachine.replicated.control import CONTROL, NO_CONTROL, Control, unpack
from raft.statemachine.replicated.state import (
    INTERNAL,
    REQUEST_OFFSET,
    is_command,
    read_control,
    read_header,
)
from raft.stored import Snapshot, Stored


def stored_commands(stored: Stored) -> Iterator[bytes]:
    """Yield the application's commands in the entries, also repeated and uncommitted ones."""
    for _, payload in stored.entries.commands():
        if is_command(entry := unstamped(payload)):
            fields = (entry[1:],) if entry[:1] == INTERNAL else read_request(entry[REQUEST_OFFSET:])
            assert isinstance(fields, tuple)
            yield fields[-1]


def stored_control(stored: Stored) -> Control:
    """Return the record of versions after the last entry."""
    control = NO_CONTROL if stored.snapshot is None else read_control(stored.snapshot.data)
    for index, payload in stored.entries.commands():
        if (entry := unstamped(payload))[:1] == CONTROL:
            control = control.after(index, unpack(entry[1:])) or control
    return control


def stored_members(stored: Stored) -> tuple[str, ...]:
    """Return the IDs in the latest configuration, which may be uncommitted."""
    index, members = 0, tuple[str, ...]()
    if stored.snapshot is not None:
        index, members = stored.snapshot.index, stored.snapshot.configuration.members
    for at, configuration in stored.entries.marks:
        if configuration is not None and at > index:
            members = configuration.members
    return members


def state_starts_with(snapshot: Snapshot, prefix: bytes) -> bool:
    """Return whether a state machine took the snapshot, and the application's part begins so."""
    try:
        offset = read_header(snapshot.data)[2]
    except ValueError:
        return False
    return snapshot.data[offset : offset + len(prefix)] == prefix
