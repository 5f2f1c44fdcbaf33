"""The Raft node of a ZooKeeper-compatible server: its addresses and its role."""

from __future__ import annotations

import secrets
import socket
from collections.abc import Collection
from ipaddress import ip_address
from typing import Any, Final, cast

import msgpack

import memberlist
import raft
from raft.discovery.peers import Stage
from raft.discovery.roster import Assignment
from shoal.base.net.addresses import format_address
from shoal.errors import CannotStart
from shoal.runtime.node.cluster.lineage import are_related
from shoal.runtime.servers.common.node import FrontendNode
from shoal.runtime.servers.zookeeper.settings import EVERYWHERE, Member, Settings
from shoal.runtime.servers.zookeeper.state.replica import ZookeeperReplica, encode_request
from shoal.runtime.servers.zookeeper.wire.requests import REQUEST_SIZE_LIMIT

#: Seconds after which a request to the ensemble fails. The client's connection is then closed, and
#: the client tries another server.
REQUEST_TIMEOUT: Final = 7.0

#: A log entry must fit one maximum-size request plus the smaller requests batched before it.
_CONSENSUS: Final = raft.Config(payload_size_max=REQUEST_SIZE_LIMIT + (4 << 20))


class ZookeeperNode(FrontendNode):
    """The Raft node that replicates the znode tree of a ZooKeeper-compatible server."""

    replica = ZookeeperReplica

    @property
    def tree(self) -> ZookeeperReplica:
        """This server's replica of the znode tree, which may lag behind the leader's replica."""
        return cast("ZookeeperReplica", self.copy)

    async def run(self, kind: int, *fields: object) -> tuple[int, Any]:
        """Commit a request through Raft, and wait until this server has applied the request.

        Return the request's zxid and its result.
        """
        response = await self.send_write(encode_request(kind, *fields))
        zxid, result = msgpack.unpackb(response, use_list=False)
        await self.until(lambda: self.copy.store.applied_index >= zxid)
        return zxid, result

    def is_outnumbered(self, participants: Collection[str]) -> bool:
        """Return whether a majority of `participants` are alive but in an unrelated Raft cluster.

        `participants` holds the names of the ensemble's voting servers. Such a split can happen
        after `shoal zookeeper import`, which puts the data on only one server. If that server is
        down when the other servers start, the other servers can form a second cluster.
        """
        elsewhere = [
            known
            for known in self.machine.servers.values()
            if known.is_alive and known.name in participants
            if known.server.stage is Stage.MEMBER and known.server.cluster != self.machine.cluster
            if not are_related(self.machine.cluster, known.server.cluster)
        ]
        return bool(self.machine.cluster) and 2 * len(elsewhere) > len(participants)

    def follow(self, members: dict[str, Member]) -> None:
        """Keep the Raft configuration consistent with `zoo.cfg` whenever this node is the leader.

        `members` holds the `server.N` lines of `zoo.cfg`. The participants in `members` become
        voters, and all remaining servers become observers.
        """

        def assign(_: str, name: str) -> Assignment:
            votes = name in members and members[name].votes
            return Assignment.VOTER if votes else Assignment.OBSERVER

        self.roster = assign


def make_node(settings: Settings, profile: memberlist.Config | str) -> ZookeeperNode:
    """Create the server's Raft node from `settings`, without starting the node.

    Raises:
        CannotStart: A setting cannot be used.
    """
    own = settings.members.get(settings.number)
    bind, advertise = _addresses(own, everywhere=settings.listens_everywhere)
    voters = sum(member.votes for member in settings.members.values()) or 1
    bootstraps = settings.may_bootstrap and (own is None or own.votes)
    if own is None and not bootstraps and not settings.state_directory.exists():
        raise CannotStart(
            f"db.autocreate is false, and {settings.directory} has neither data nor a file named "
            "initialize"
        )
    try:
        node = ZookeeperNode(
            settings.name,
            directory=settings.state_directory,
            bind=bind,
            advertise=advertise,
            store_port=0 if own is None else own.store,
            join=[
                format_address((member.host, member.gossip))
                for member in settings.members.values()
                if member is not own
            ],
            expect=voters if bootstraps else 0,
            key=private_key() if own is None else None,
            timeout=REQUEST_TIMEOUT,
            consensus=_CONSENSUS,
            tls=None if settings.quorum_tls is None else settings.quorum_tls.credentials(),
            profile=profile,
        )
    except ValueError as error:
        raise CannotStart(str(error)) from error
    if settings.members:
        node.follow({f"server.{number}": member for number, member in settings.members.items()})
    if settings.snapshot_count:
        node.core.compact_every = settings.snapshot_count
    return node


def private_key() -> bytes:
    """Return a random cluster encryption key for a standalone server.

    Without a key, a client could bypass the ACLs by connecting to the node's gossip and Raft ports.
    """
    return secrets.token_bytes(32)


def _addresses(own: Member | None, *, everywhere: bool) -> tuple[str, str | None]:
    """Return this server's bind address and advertised address for Shoal's gossip protocol.

    The advertised address is None if the default applies.
    """
    if own is None:
        return "127.0.0.1:0", None
    if not everywhere:
        return format_address((own.host, own.gossip)), None
    try:
        host = str(socket.getaddrinfo(own.host, None, type=socket.SOCK_STREAM)[0][4][0])
    except (OSError, UnicodeError):
        host = EVERYWHERE  # as in Kubernetes, where the name appears once the server is ready
    bind = format_address(("::" if ":" in host else EVERYWHERE, own.gossip))
    is_private = ip_address(host).is_loopback or ip_address(host).is_unspecified
    return bind, None if is_private else format_address((host, own.gossip))
