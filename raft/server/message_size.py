"""Limits the data in a replication message, so that it normally fits in `Config.append_size_max`.

This module computes upper bounds on the sizes that `raft.codec` produces, without encoding any
payload.
"""

from __future__ import annotations

from bisect import bisect_right
from itertools import accumulate

from raft.config import Config
from raft.entries import Entries
from raft.membership.configuration import Configuration
from raft.server.window import WINDOW_FIRST

#: The smallest `Config.append_size_max`, in bytes, that limits the whole encoded message. A smaller
#: setting leaves too little room for the header, and therefore limits only the payloads.
ENCODED_LIMIT_MIN = 512
# Maximum size of all fields except the server IDs, the entries, the chunk and configurations.
_HEADER_SIZE = 208
LENGTH_SIZE = 4
_MARK_SIZE = 8
_RUN_SIZE = 16


def _header_size(to: str, source: str) -> int:
    """Return the maximum encoded header size of an `AppendEntries` or `InstallSnapshot`."""
    return _HEADER_SIZE + len(to.encode()) + len(source.encode())


def _configuration_size(configuration: Configuration) -> int:
    """Return the maximum number of bytes that `configuration` adds to an encoded message.

    The configuration is counted twice, because `raft.packing.pack_supplement` may repeat it.
    """
    return 2 * (len(configuration.encode()) + LENGTH_SIZE)


def trim_entries(
    entries: Entries, size_max: int, to: str, source: str, *, is_witness: bool
) -> Entries:
    """Return a prefix of `entries` whose `AppendEntries` fits in `size_max` bytes.

    The result has at least one entry, even if that entry does not fit. A `size_max` below
    `ENCODED_LIMIT_MIN` leaves too little room for the message header. In that case, `entries` is
    returned unchanged.
    """
    if size_max < ENCODED_LIMIT_MIN:
        return entries
    room = size_max - _header_size(to, source)
    # Every entry for a witness is marked as empty.
    overhead = LENGTH_SIZE + _MARK_SIZE if is_witness else LENGTH_SIZE
    plain_size = entries.size + overhead * len(entries.payloads) + _RUN_SIZE * len(entries.runs)
    if plain_size <= room and not entries.marks:
        return entries
    first = entries.first_index
    sizes = [len(payload) + overhead for payload in entries.payloads]
    for index, _ in entries.runs:
        sizes[index - first] += _RUN_SIZE
    for index, configuration in entries.marks:
        sizes[index - first] += _MARK_SIZE
        if configuration is not None:
            sizes[index - first] += _configuration_size(configuration)
    fitting = bisect_right(list(accumulate(sizes)), room)
    return entries.between(first, first + max(fitting, 1) - 1)


def proposal_room(config: Config, to: str, source: str) -> int:
    """Return how many bytes of forwarded proposals may share a message."""
    limits = config.append_size_max, config.payload_size_max, config.uncommitted_size_max
    return min(WINDOW_FIRST, *limits) - _header_size(to, source)


def chunk_size(config: Config, configuration: Configuration, to: str, source: str) -> int:
    """Return the chunk size in bytes for a snapshot that contains `configuration`.

    The size is reduced so that each message fits in `Config.append_size_max`, if that limit leaves
    room for a chunk.
    """
    room = config.append_size_max - _header_size(to, source) - _configuration_size(configuration)
    if config.append_size_max < ENCODED_LIMIT_MIN or room <= 0:
        return config.snapshot_chunk_size
    return min(config.snapshot_chunk_size, room)
