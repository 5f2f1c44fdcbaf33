"""The first snapshot of a cluster that starts from existing data."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain

from raft.statemachine.control import UNDECLARED, Control
from raft.statemachine.state import ReplicaStatus, SessionState

#: A snapshot header has seven bytes for the index; half of that range is left for the log.
FIRST_INDEX_MAX = 1 << 55


def first_snapshot(
    state: bytes | Iterable[bytes], index: int, version: int | None, status: ReplicaStatus
) -> Iterator[bytes]:
    """Return the chunks of a snapshot that has the application's `state` and no client sessions.

    The arguments are checked at once, but `state` is read only by the iterator.
    """
    if isinstance(state, (bytes, bytearray, memoryview)):
        state = [bytes(state)]
    if isinstance(state, (str, dict)) or not isinstance(state, Iterable):
        raise TypeError(
            "initial_state must be bytes or chunks of bytes, as the application's snapshot is, not"
            f" {type(state).__name__}"
        )
    if type(index) is not int or not 1 <= index <= FIRST_INDEX_MAX:
        raise ValueError(f"first_index must be an integer from 1 to 2**55, not {index!r}")
    low, high = status.supported.get(status.name, UNDECLARED)
    if version is None and low == high:
        version = low
    if type(version) is not int or not low <= version <= high:
        raise ValueError(
            f"initial_version must be the version of initial_state, from {low} to {high}, not"
            f" {version!r}"
        )
    header = SessionState()
    header.index = index
    if version > 1:
        header.adopt(Control(active={status.name: version}))
    return chain([header.header()], state)
