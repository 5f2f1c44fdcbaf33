"""Converts another member's member list into `RemoteMember` records with decoded Serf tags."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from memberlist.node import Address, Node, NodeState
from serfevents.errors import DecodeError
from serfevents.status import Status
from serfevents.tags import decode_tags

#: Maps `memberlist` states to `serfevents` statuses.
STATES = {
    NodeState.ALIVE: Status.ALIVE,
    NodeState.SUSPECT: Status.ALIVE,
    NodeState.DEAD: Status.FAILED,
    NodeState.LEFT: Status.LEFT,
}


class RemoteMember(NamedTuple):
    """One member in a member list that was fetched from another process.

    The fields are a subset of the fields of `serfevents.Member`.
    """

    name: str
    address: Address
    tags: Mapping[str, str]
    status: Status


def decode_member(node: Node) -> RemoteMember:
    """Convert a `memberlist` node to a `RemoteMember`; invalid tags are treated as empty."""
    try:
        tags = decode_tags(node.meta) if node.meta else {}
    except DecodeError:  # the application doesn't use Serf's tags
        tags = {}
    return RemoteMember(node.name, node.address, tags, STATES[node.state])
