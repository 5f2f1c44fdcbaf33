"""The wire format of the cluster status request and its response.

The request is a stale read with a reserved payload, as Shoal 0.4 expects.
"""

from __future__ import annotations

from typing import Final

import msgpack
from attrs import frozen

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


def encode_status(status: ClusterStatus) -> bytes:
    """Return a server's response to `STATUS_REQUEST`."""
    return STATUS_REQUEST + bytes(msgpack.packb((status.leader, status.voters, status.learners)))


def decode_status(data: bytes, *, has_quorum: bool) -> ClusterStatus | None:
    """Return the status in a response; None if the response is not a valid status.

    >>> status = ClusterStatus("n1", ("n1", "n2"), (), has_quorum=True)
    >>> decode_status(encode_status(status), has_quorum=True) == status
    True
    """
    if data.startswith(STATUS_REQUEST):
        try:
            fields = msgpack.unpackb(data[len(STATUS_REQUEST) :], use_list=False)
        except (ValueError, TypeError):
            return None
        match fields:
            case ((str() | None) as leader, tuple(voters), tuple(learners), *_) if all(
                isinstance(server, str) for server in (*voters, *learners)
            ):
                return ClusterStatus(leader, voters, learners, has_quorum)
    return None
