"""Checks during a join whether a Consul gossip pool would reject this member.

A Consul server responds to a join with its whole state, and only then decides whether to accept the
joining member. The server does not report that decision to the joining member. To detect a
rejection, a Consul client applies the server's acceptance rules to the state that it receives. This
module applies one of those rules: the client and the servers must belong to the same datacenter.
The check runs only if this member's tags identify the member as a Consul client.

Source: consul's agent/consul/merge.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from memberlist import Node
from serfevents import decode_tags


def refusal(tags: Mapping[str, str], others: Iterable[Node]) -> str | None:
    """Return why the local member may not join a Consul gossip pool, or None if it may join.

    `tags` are the local member's, and `others` are the members of the pool.
    """
    if tags.get("role") != "node" or "dc" not in tags:
        return None
    for other in others:
        if b"consul" not in other.meta:  # Most members are clients, whose tags need no decoding.
            continue
        theirs = decode_tags(other.meta)
        centre = theirs.get("dc")
        if theirs.get("role") == "consul" and centre != tags["dc"]:
            server = f"{other.name} is a Consul server in the datacenter {centre!r}"
            return f"{server}, but this member's `dc` tag is {tags['dc']!r}"
    return None
