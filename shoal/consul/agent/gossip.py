"""Reconciles the catalog with gossip: the leader records each agent's membership status."""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Callable
from typing import Any

from serfevents import Member as Peer
from serfevents import Status
from shoal.consul.agent.node import VERSION, ConsulNode
from shoal.consul.agent.options import read_port
from shoal.consul.agent.state_client import NO_LEADER, StateClient
from shoal.consul.errors import ConsulError
from shoal.consul.state import members
from shoal.consul.state.access import EVERYTHING
from shoal.consul.state.reader import Reader
from shoal.consul.state.registering import shape_service

LOGGER = logging.getLogger("shoal.consul.gossip")


class CatalogKeeper:
    """Writes the gossip status of each agent to the catalog.

    Args:
        node: The local node.
        link: The client that writes to the replicated state.
        token: A function that returns the secret of the ACL token for catalog writes.
        datacenter: The local datacenter.
    """

    def __init__(
        self, node: ConsulNode, link: StateClient, token: Callable[[], str], datacenter: str
    ) -> None:
        self._node = node
        self._link = link
        self._token = token
        self._datacenter = datacenter
        # The last status written for each member since this server became the leader.
        self._written: dict[str, Any] = {}
        # Members that claim another member's node ID.
        self._twins: set[str] = set()
        # The members whose entries may be out of date.
        self._unchecked: deque[str] = deque()

    def forget(self) -> None:
        """Clear the record of which member statuses this server has written to the catalog.

        The next call of `look` then writes all statuses again. This is necessary because the
        catalog may have changed since this server last wrote to it, for example while another
        server was the leader.
        """
        self._written.clear()
        self._twins.clear()
        self._node.take_changed_members()
        self._unchecked = deque(peer.name for peer in self._node.core.known)

    async def look(self) -> None:
        """Update the catalog entries of gossip members whose status, address or ID has changed.

        Members of other datacenters are ignored. The latest changes go first, so that a failure
        does not wait while a large pool is written again.
        """
        queue = self._unchecked
        queue += self._node.take_changed_members()
        queue += sorted(self._twins)
        for _ in range(len(queue)):
            queue.extendleft(reversed(self._node.take_changed_members()))
            peer = self._node.machine.events.member(queue[0])
            if peer is not None and not await self._update(peer):
                return
            queue.popleft()

    async def _update(self, peer: Peer) -> bool:
        """Write a member's entry if it has changed. Return False if there is no leader."""
        state = peer.status, peer.address, peer.tags.get("id")
        if self._written.get(peer.name) == state or peer.tags.get("dc") != self._datacenter:
            return True
        if peer.status is Status.ALIVE and (owner := self._owner_of_id(peer)):
            if peer.name not in self._twins:
                LOGGER.warning(
                    "%s is not registered: the live node %s has the same ID", peer.name, owner
                )
            self._twins.add(peer.name)
            return True
        try:
            await self._write(peer)
        except ConsulError as error:
            LOGGER.warning("%s could not be registered in the catalog: %s", peer.name, error.text)
            if error.text == NO_LEADER:
                return False
            # The write was rejected, for example because another node has the name. It is retried
            # after `forget`.
        self._written[peer.name] = state
        return True

    def _owner_of_id(self, peer: Peer) -> str:
        """Return the name of another live member that is registered under `peer`'s node ID.

        Return "" if there is no such member.

        Registering a known ID in the catalog under a new name renames the node and removes the
        node's services. Renaming is correct if a member rejoins under another name. This check
        prevents the rename if the member with the old name is still alive.
        """
        replica, id_ = self._node.replica_here, peer.tags.get("id", "").lower()
        assert replica is not None, "the leader must be a server, but this agent has no replica"
        known = Reader(replica.store, EVERYTHING, 0.0).record("nodeids", id_) if id_ else None
        name = peer.name if known is None else known["Node"]
        is_other = name.lower() != peer.name.lower()
        owner = self._node.machine.events.member(name) if is_other else None
        return name if owner is not None and owner.status is Status.ALIVE else ""

    async def _write(self, peer: Peer) -> None:
        token = self._token()
        if peer.status is Status.ALIVE:
            node, service = catalog_entry(peer, self._datacenter)
            await self._link.write(token, members.alive, node, service)
        elif peer.status is Status.FAILED:
            await self._link.write(token, members.failed, peer.name)
        elif peer.status is Status.LEFT:
            await self._link.write(token, members.gone, peer.name)


def catalog_entry(peer: Peer, datacenter: str) -> tuple[dict[str, Any], dict[str, Any] | None]:
    """Return the catalog's node record for a gossip member, and its `consul` service record.

    The service record is None unless the member is a server.
    """
    node = {
        "ID": peer.tags.get("id", ""),
        "Node": peer.name,
        "Address": peer.address[0],
        "Datacenter": datacenter,
        "TaggedAddresses": None,
        "Meta": None,
    }
    if peer.tags.get("role") != "consul":
        return node, None
    meta = {
        "non_voter": "false",
        "raft_version": peer.tags.get("raft_vsn", "3"),
        "read_replica": "false",
        "serf_protocol_current": "2",
        "serf_protocol_max": "5",
        "serf_protocol_min": "1",
        "version": VERSION,
    }
    port = read_port(peer.tags.get("port", ""))
    service = {"ID": "consul", "Service": "consul", "Tags": None, "Meta": meta, "Port": port}
    return node, shape_service(service)
