"""The wire format of the cluster status request and its response.

The request is a stale read with a reserved payload.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from zlib import crc32

import msgpack
from attrs import frozen

if TYPE_CHECKING:
    from shoal.runtime.node.cluster.server_tag import ServerInfo

STATUS_REQUEST: Final = b"\xc1shoal status"


@frozen
class ClusterStatus:
    """The status of a cluster. Each server is identified by its member name.

    Attributes:
        leader: The Raft leader; None if none is known.
        voters: The servers that vote, sorted by name; empty if no server responded.
        learners: The servers that replicate the log without voting.
        has_quorum: Whether a linearizable read has just succeeded.
    """

    leader: str | None
    voters: tuple[str, ...]
    learners: tuple[str, ...]
    has_quorum: bool


def encode_status(
    status: ClusterStatus,
    absent: Sequence[str] = (),
    servers: Mapping[str, ServerInfo] | None = None,
) -> bytes:
    """Return a server's response to `STATUS_REQUEST`.

    `absent` names the servers that are down or belong to another cluster.
    """
    fields = status.leader, status.voters, status.learners, absent, _checksum(servers or {})
    return STATUS_REQUEST + bytes(msgpack.packb(fields))


def decode_status(data: bytes, *, has_quorum: bool) -> ClusterStatus | None:
    """Return the status in a response; None if the response is not a valid status.

    >>> status = ClusterStatus("n1", ("n1", "n2"), (), has_quorum=True)
    >>> decode_status(encode_status(status), has_quorum=True) == status
    True
    """
    match _fields(data):
        case ((str() | None) as leader, tuple(voters), tuple(learners), *_) if all(
            isinstance(server, str) for server in (*voters, *learners)
        ):
            return ClusterStatus(leader, voters, learners, has_quorum)
    return None


def decode_absent(data: bytes) -> frozenset[str]:
    """Return the names that were passed to `encode_status` as `absent`."""
    match _fields(data):
        case (_, _, _, tuple(names), *_):
            return frozenset(name for name in names if isinstance(name, str))
    return frozenset()


def has_servers(data: bytes, servers: Mapping[str, ServerInfo]) -> bool:
    """Return whether the responder knows the same live servers."""
    match _fields(data):
        case (_, _, _, _, int(checksum), *_):
            return checksum == _checksum(servers)
    return False


def _checksum(servers: Mapping[str, ServerInfo]) -> int:
    live = [(id_, it.address, it.server.joined) for id_, it in servers.items() if it.is_alive]
    return crc32(msgpack.packb(sorted(live)))


def _fields(data: bytes) -> object:
    if data.startswith(STATUS_REQUEST):
        with suppress(ValueError, TypeError):
            return msgpack.unpackb(data[len(STATUS_REQUEST) :], use_list=False)
    return None
