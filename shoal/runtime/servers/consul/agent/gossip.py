"""Reconciles the catalog with gossip: the leader records each agent's membership status."""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from serfevents import Member as Peer
from serfevents import Status
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.consul.agent.node import VERSION, ConsulNode
from shoal.runtime.servers.consul.agent.options import read_port
from shoal.runtime.servers.consul.agent.state_client import NO_LEADER, StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import members
from shoal.runtime.servers.consul.state.access import EVERYTHING
from shoal.runtime.servers.consul.state.inventory import find_node, find_service
from shoal.runtime.servers.consul.state.reader import Reader
from shoal.runtime.servers.consul.state.registering import shape_service
from shoal.runtime.servers.consul.state.replica import ConsulReplica
from shoal.runtime.servers.consul.state.tree import Record

LOGGER = logging.getLogger("shoal.consul.gossip")

#: The number of nodes that are compared in one step of the event loop, and written concurrently.
_BATCH: Final = 256


class CatalogKeeper:
    """Keeps the catalog's agents equal to the gossip members of the datacenter.

    A catalog node is an agent's if it has a `serfHealth` check or a member's name and ID. Other
    nodes are external, and are left alone.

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
        # The members and nodes whose entries may be out of date.
        self._unchecked: deque[str] = deque()
        # Members that claim another member's node ID.
        self._twins: set[str] = set()
        # The nodes whose last write has an unknown outcome, so that the replica proves nothing.
        self._in_doubt: set[str] = set()
        # Since when each agent of the catalog has been missing from the pool, by name and ID.
        self._missing: dict[tuple[str, str], float] = {}
        # The agents that were reaped or have been missing for too long, until they are checked.
        self._lost: set[str] = set()

    async def compare(self, *, afresh: bool) -> None:
        """Make the next `look` check all members, and the agents that gossip does not list.

        A missing agent may have stopped while the servers were down. It may also be alive, and not
        have found this server yet, which takes a round or two of healing. The agent therefore keeps
        its entry and its sessions for twice `heal_interval`.

        Args:
            afresh: Whether this server has just become the leader, or a snapshot was restored. The
                wait for missing agents then starts again.
        """
        now, before = asyncio.get_running_loop().time(), {} if afresh else self._missing
        ids = {
            (peer.name.lower(), peer.tags.get("id", "").lower())
            for peer in self._node.core.known
            if peer.tags.get("dc") == self._datacenter
        }
        missing = {}
        await until_readable(self._replica)
        for count, (name,) in enumerate([*self._state.names("nodes")], 1):
            if self._health(name) and (node := find_node(self._state, name)):
                key = node["Node"], node["ID"].lower()
                if (name, key[1]) not in ids and not self._is_alive(node):
                    missing[key] = before.get(key, now)
            if not count % _BATCH:
                await asyncio.sleep(0)
                await until_readable(self._replica)
        patience = 2 * self._node.machine.membership.config.heal_interval
        self._missing = missing
        self._lost = {name for (name, _), since in missing.items() if since + patience <= now}
        self._unchecked = deque([*sorted(self._lost), *(it.name for it in self._node.core.known)])
        self._twins.clear()

    async def look(self) -> None:
        """Update the catalog entries of the members that have changed or that `compare` has queued.

        The latest changes go first, so that a failure does not wait while a large pool is checked.
        A server that no longer leads writes nothing, because it may be the one that is cut off.
        """
        queue = self._unchecked
        queue += self._take_changed()
        queue += sorted(self._twins)
        left = len(queue)
        while left > 0:
            await until_readable(self._replica)
            if not self._node.leads:
                return
            queue.extendleft(reversed(self._take_changed()))
            batch = self._take_batch()
            left -= len(batch)
            if not all(await asyncio.gather(*map(self._check, batch))):
                queue.extendleft(batch)
                return

    def _take_changed(self) -> list[str]:
        names = self._node.take_changed_members()
        self._lost.update(name for name in names if self._node.machine.events.member(name) is None)
        return names

    def _take_batch(self) -> list[str]:
        """Remove names from the queue, up to one whose check must see the write for another."""
        queue, batch, taken = self._unchecked, list[str](), set[str]()
        while queue and len(batch) < _BATCH:
            peer = self._member(queue[0])
            claims = {queue[0].lower(), "" if peer is None else peer.tags.get("id", "").lower()}
            if not taken.isdisjoint(claims):
                break
            taken |= claims - {""}
            batch.append(queue.popleft())
        return batch

    async def _check(self, name: str) -> bool:
        """Write a node's entry if it is out of date. Return False if there is no leader."""
        try:
            if name in self._lost:
                await self._remove(name)
            if (peer := self._member(name)) is not None:
                await self._update(peer)
        except ConsulError as error:
            LOGGER.warning("%s could not be registered in the catalog: %s", name, error.text)
            if error.text == NO_LEADER:
                self._in_doubt.add(name)
                return False
            # The write was rejected, for example because another node has the name. It is retried
            # after `compare`.
        self._lost.discard(name)
        self._in_doubt.discard(name)
        return True

    async def _remove(self, name: str) -> None:
        """Deregister a lost agent, or give its entry to a live member that has its name."""
        known, peer = find_node(self._state, name), self._member(name)
        if known is None or not self._health(name) or self._is_alive(known):
            return
        if peer is not None and peer.status is Status.ALIVE:
            # The agent has lost its data directory, and keeps its sessions as after any restart.
            # The catalog reserves a name for its ID, so the old ID goes first.
            node, service = catalog_entry(peer, self._datacenter)
            await self._link.write(self._token(), members.alive, node | {"ID": ""}, service)
        else:
            LOGGER.info("deregistering %s, which is no longer a member", name)
            await self._link.write(self._token(), members.gone, name)

    async def _update(self, peer: Peer) -> None:
        known, health = find_node(self._state, peer.name), self._health(peer.name)
        is_in_doubt = peer.name in self._in_doubt
        if peer.status is Status.ALIVE:
            if owner := self._owner_of_id(peer):
                if peer.name not in self._twins:
                    LOGGER.warning(
                        "%s is not registered: the live node %s has the same ID", peer.name, owner
                    )
                self._twins.add(peer.name)
                return
            self._twins.discard(peer.name)
            node, service = catalog_entry(peer, self._datacenter)
            if is_in_doubt or health != "passing" or not self._has(node, service):
                await self._link.write(self._token(), members.alive, node, service)
            return
        is_agent = known is not None and bool(health or known["ID"] == peer.tags.get("id"))
        # Names in the catalog ignore case, so the entry may be that of another, live member.
        if not (is_agent or is_in_doubt) or (known is not None and self._is_alive(known)):
            return
        if peer.status is Status.LEFT:
            await self._link.write(self._token(), members.gone, peer.name)
        elif peer.status is Status.FAILED and (is_in_doubt or health != "critical"):
            await self._link.write(self._token(), members.failed, peer.name)

    @property
    def _replica(self) -> ConsulReplica:
        replica = self._node.replica_here
        assert replica is not None, "the leader must be a server, but this agent has no replica"
        return replica

    @property
    def _state(self) -> Reader:
        replica = self._replica
        return Reader(replica.store, EVERYTHING, 0.0, lookups=replica.lookups)

    def _member(self, name: str) -> Peer | None:
        peer = self._node.machine.events.member(name)
        return peer if peer is not None and peer.tags.get("dc") == self._datacenter else None

    def _is_alive(self, node: Record) -> bool:
        """Return whether a live member has a catalog node's name, and no other ID."""
        peer = self._member(node["Node"])
        if peer is None or peer.status is not Status.ALIVE:
            return False
        return node["ID"].lower() in {"", peer.tags.get("id", "").lower()}

    def _health(self, name: str) -> str:
        """Return the status of a node's `serfHealth` check; "" if there is none."""
        check = self._state.record("checks", name.lower(), members.SERF_HEALTH)
        return "" if check is None else str(check["Status"])

    def _has(self, node: Record, service: Record | None) -> bool:
        """Return whether the catalog has the records that `catalog_entry` has returned."""
        known = find_node(self._state, node["Node"]) or {}
        if any(known.get(field) != value for field, value in node.items() if value is not None):
            return False
        if service is None:
            return True
        stored = find_service(self._state, node["Node"], service["ID"]) or {}
        return service.items() <= stored.items()

    def _owner_of_id(self, peer: Peer) -> str:
        """Return the name of another live member that is registered under `peer`'s node ID.

        Return "" if there is no such member.

        Registering a known ID in the catalog under a new name renames the node and removes the
        node's services. Renaming is correct if a member rejoins under another name. This check
        prevents the rename if the member with the old name is still alive.
        """
        id_ = peer.tags.get("id", "").lower()
        known = self._state.record("nodeids", id_) if id_ else None
        name = peer.name if known is None else known["Node"]
        is_other = name.lower() != peer.name.lower()
        owner = self._node.machine.events.member(name) if is_other else None
        return name if owner is not None and owner.status is Status.ALIVE else ""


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
