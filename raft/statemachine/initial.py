"""The first configuration of a new cluster, and its first snapshot if it starts with data."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import chain

from raft.membership.configuration import Configuration
from raft.statemachine.control import UNDECLARED, Control
from raft.statemachine.state import ReplicaStatus, SessionState

#: A snapshot header has seven bytes for the index; half of that range is left for the log.
FIRST_INDEX_MAX = 1 << 55


def first_configuration(initial: Configuration | Iterable[str]) -> Configuration:
    """Convert a list of voters, or a mapping from voters to addresses, to a configuration."""
    if isinstance(initial, Configuration):
        return initial
    return Configuration(voters=initial, addresses=initial if isinstance(initial, Mapping) else {})


def first_snapshot(
    initial: Configuration,
    state: bytes | Iterable[bytes] | None,
    index: int,
    version: int | None,
    status: ReplicaStatus,
) -> Iterator[bytes] | None:
    """Return the chunks of a snapshot that has the application's `state` and no client sessions.

    The arguments are checked at once, but `state` is read only by the iterator.
    """
    if state is None and index == 1 and version is None:
        return None
    if state is None or not initial.members:
        raise ValueError("to start from existing data, pass both `initial` and `initial_state`")
    if isinstance(state, (bytes, bytearray, memoryview)):
        state = [bytes(state)]
    if isinstance(state, (str, Mapping)) or not isinstance(state, Iterable):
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
