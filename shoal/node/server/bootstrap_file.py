"""A server's cluster and pledges (`BootstrapState`), in a small file beside its log.

Each change appends a record, so that a crash can only cost the last one, which was not announced
yet. A torn record stays in the file and is skipped. The last whole record counts, and only with the
log that it was written for: a server that has lost its log begins as a new one.

It uses the disk through `Files`, as the log does; so the tests can simulate a crash for both.
"""

from __future__ import annotations

from zlib import crc32

import msgpack

from raft.wal.files import Files
from shoal.node.cluster.bootstrap import BootstrapState, Promise

_NAME = "cluster"
_HEAD = 8


class BootstrapFile:
    """The file of one server.

    Args:
        files: The files of the log's directory.
        name: The member's name, for the id of a new server.
        log_id: The id of the log beside it.

    Raises:
        OSError: The disk failed; so for `write`.

    Attributes:
        memory: The memory that was written last.
        was_there: Whether an earlier server has left one.
    """

    def __init__(self, files: Files, name: str, log_id: bytes) -> None:
        self._files = files
        suffix = f".{log_id.hex()[:12]}"
        found = None
        if _NAME in files.names():
            # What a killed process wrote can be read, but may not be durable yet.
            files.sync(_NAME)
            files.sync_directory()
            found = _last(files.read(_NAME))
        self.was_there = found is not None and found.id.endswith(suffix)
        if found is not None and self.was_there:
            self.memory = found
        else:
            self.write(BootstrapState(f"{name}{suffix}"))

    def write(self, memory: BootstrapState) -> None:
        """Write `memory`, and return once it is durable."""
        body = encode_bootstrap_state(memory)
        is_new = _NAME not in self._files.names()
        record = crc32(body).to_bytes(4, "big") + len(body).to_bytes(4, "big") + body
        self._files.append(_NAME, record)
        self._files.sync(_NAME)
        if is_new:
            self._files.sync_directory()
        self.memory = memory


def encode_bootstrap_state(memory: BootstrapState) -> bytes:
    """Return a server's memory as bytes.

    >>> state = BootstrapState("n1.8f03", (Promise(1, ("n1.8f03",)),))
    >>> decode_bootstrap_state(encode_bootstrap_state(state)).pledges
    (Promise(ballot=1, servers=('n1.8f03',)),)
    """
    pledges = tuple((pledge.ballot, pledge.servers) for pledge in memory.pledges)
    return bytes(msgpack.packb((memory.id, pledges, memory.cluster, memory.founds)))


def decode_bootstrap_state(data: bytes) -> BootstrapState:
    """Return the argument of `encode_bootstrap_state`. The caller has checked the checksum."""
    id_, pledges, cluster, founds = msgpack.unpackb(data, use_list=False)
    return BootstrapState(id_, tuple(Promise(*pledge) for pledge in pledges), cluster, founds)


def _last(data: bytes) -> BootstrapState | None:
    """Return the last whole record, or None."""
    at, last = 0, None
    while at + _HEAD < len(data):
        begin = at + _HEAD
        end = begin + int.from_bytes(data[at + 4 : begin], "big")
        if (
            begin < end <= len(data)
            and crc32(data[begin:end]).to_bytes(4, "big") == data[at : at + 4]
        ):
            last, at = decode_bootstrap_state(data[begin:end]), end
        else:
            at += 1
    return last
