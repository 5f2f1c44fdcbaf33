"""How large an entry may be: what a client can send, servers can replicate.

An entry holds one command or one transaction. Its limit is `payload_size_max` of a node's
`consensus`, and everything else follows from it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import evolve

from shoal.node.frames import FRAME_BYTES_MAX

if TYPE_CHECKING:
    from raft import Config

#: The most bytes of an entry, by default: as many as fit into a frame of the release before, whose
#: servers may be in the same cluster.
ENTRY_BYTES_MAX: Final = (4 << 20) - (1 << 16)

#: What an entry may have besides a client's command: the time, and the session.
ENTRY_HEAD_MAX: Final = 64

#: What a frame has besides an entry or a part of a snapshot.
_ROOM: Final = 1 << 16


def fitting(config: Config | None) -> Config:
    """Return Raft's configuration with messages that fit into frames.

    >>> from raft import Config
    >>> fitting(None).payload_size_max == ENTRY_BYTES_MAX
    True
    >>> fitting(Config(payload_size_max=1 << 30)).payload_size_max < FRAME_BYTES_MAX
    True
    """
    if config is None:
        from raft import Config  # noqa: PLC0415 - only servers need it, clients need the limits

        return Config(payload_size_max=ENTRY_BYTES_MAX)
    largest = FRAME_BYTES_MAX - _ROOM
    return evolve(
        config,
        payload_size_max=min(config.payload_size_max, largest),
        append_size_max=min(config.append_size_max, largest),
        snapshot_chunk_size=min(config.snapshot_chunk_size, largest),
    )
