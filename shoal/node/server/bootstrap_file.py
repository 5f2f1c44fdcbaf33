"""Stores a server's bootstrap state in two files next to the server's log.

The bootstrap state contains the server's ID, its cluster ID and its bootstrap promises. A promise
names the servers with which this server has agreed to form a new cluster.

Each change appends a record to the file `cluster` and then to `cluster.copy`. A server normally
advertises a new bootstrap state through gossip only after both writes, so that a crash does not
lose an advertised state. (A call to `NodeMachine.set_tags` can advertise the state earlier.) A
record that was only partly written stays in the file, and is skipped when the file is read. If one
file is damaged, outdated or missing, it is repaired from the other file.

Like the log, the files are accessed through `Files`, so that tests can simulate crashes.
"""

from __future__ import annotations

from typing import Final
from zlib import crc32

import msgpack

from raft.wal.files import Files
from shoal.node.cluster.bootstrap import BootstrapState, Promise

NAME: Final = "cluster"
_NAMES: Final = (NAME, "cluster.copy")
_HEAD: Final = 8


class BootstrapFile:
    """Persists one server's bootstrap state: its ID, cluster ID and bootstrap promises.

    A bootstrap promise is the server's agreement to form a new cluster with a specific set of
    servers.

    Args:
        files: Provides access to the directory that holds the server's Raft log.
        name: The member's name. The ID of a new server begins with this name.
        log_id: The random ID of the server's Raft log. If the directory has no bootstrap state for
            this log ID, a new initial state is written.

    Raises:
        OSError: The disk failed. `write` can also raise this error.

    Attributes:
        memory: The most recently written bootstrap state.
        was_there: Whether the directory already contained a bootstrap state for `log_id`.
    """

    def __init__(self, files: Files, name: str, log_id: bytes) -> None:
        self._files = files
        copies = [_read(files, each) for each in _NAMES]
        history = _newest(*copies)
        for file, states in zip(_NAMES, copies, strict=True):
            if history:
                # Sync even if nothing is appended, because data from a killed process may be
                # readable but not yet durable.
                self._append(file, [] if states[-1:] == history[-1:] else history)
        self.was_there = bool(history) and history[-1].id.endswith(id_suffix(log_id))
        if self.was_there:
            self.memory = history[-1]
        else:
            self.write(BootstrapState(f"{name}{id_suffix(log_id)}"))

    def write(self, memory: BootstrapState) -> None:
        """Durably append the bootstrap state `memory` to the files `cluster` and `cluster.copy`."""
        for file in _NAMES:
            self._append(file, [memory])
        self.memory = memory

    def _append(self, file: str, states: list[BootstrapState]) -> None:
        for body in map(encode_bootstrap_state, states):
            head = crc32(body).to_bytes(4, "big") + len(body).to_bytes(4, "big")
            self._files.append(file, head + body)
        self._files.sync(file)
        self._files.sync_directory()


def id_suffix(log_id: bytes) -> str:
    """Return the suffix of a server ID: a dot and the first 12 hexadecimal digits of `log_id`."""
    return f".{log_id.hex()[:12]}"


def read_bootstrap_state(files: Files) -> BootstrapState | None:
    """Return the latest persisted bootstrap state, or None, without modifying the files."""
    history = _newest(*(_read(files, each) for each in _NAMES))
    return history[-1] if history else None


def encode_bootstrap_state(memory: BootstrapState) -> bytes:
    """Encode a bootstrap state with MessagePack.

    >>> state = BootstrapState("n1.8f03", (Promise(1, ("n1.8f03",)),))
    >>> decode_bootstrap_state(encode_bootstrap_state(state)) == state
    True
    """
    promises = tuple((promise.ballot, promise.servers) for promise in memory.promises)
    return bytes(msgpack.packb((memory.id, promises, memory.cluster, memory.founds)))


def decode_bootstrap_state(data: bytes) -> BootstrapState:
    """Decode a server's bootstrap state. The caller must already have verified the checksum."""
    id_, promises, cluster, founds = msgpack.unpackb(data, use_list=False)
    return BootstrapState(id_, tuple(Promise(*promise) for promise in promises), cluster, founds)


def _newest(first: list[BootstrapState], copy: list[BootstrapState]) -> list[BootstrapState]:
    """Return the bootstrap states of the more up-to-date file, without duplicates.

    `first` and `copy` are the states in the files `cluster` and `cluster.copy`. Duplicates carry no
    information: a server writes a state twice only when it repairs one file from the other.
    """
    return list(dict.fromkeys(copy if not first or first[-1] in copy else first))


def _read(files: Files, name: str) -> list[BootstrapState]:
    """Return the `BootstrapState` records in the file `name`, oldest first.

    A record with an invalid checksum is skipped.
    """
    data = files.read(name) if name in files.names() else b""
    at, states = 0, []
    while at + _HEAD < len(data):
        begin = at + _HEAD
        end = begin + int.from_bytes(data[at + 4 : begin], "big")
        if (
            begin < end <= len(data)
            and crc32(data[begin:end]).to_bytes(4, "big") == data[at : at + 4]
        ):
            states.append(decode_bootstrap_state(data[begin:end]))
            at = end
        else:
            at += 1
    return states
