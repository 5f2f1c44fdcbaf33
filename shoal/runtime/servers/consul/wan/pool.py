"""The WAN pool of all datacenters' servers, and the clients for requests to other datacenters.

Each server with a WAN port is a member under the name `NODE.DATACENTER`, and announces its RPC port
in its gossip tags. A server therefore sends a request for another datacenter directly to one of
that datacenter's servers.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from random import Random, SystemRandom
from typing import Final

from raft.discovery.peers import Stage
from serfevents import KeyChange, KeysAnswered, Status, UserEventReceived
from serfevents import Member as Peer
from shoal.base.net.addresses import format_address
from shoal.errors import CannotJoin, Refused
from shoal.runtime.member.core import MemberCore
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.node.cluster.affinity import Affinity
from shoal.runtime.node.cluster.server_tag import (
    TAG,
    ServerInfo,
    list_servers,
    parse_server,
    servers_of,
)
from shoal.runtime.servers.consul.agent.encryption import agent_certificates
from shoal.runtime.servers.consul.agent.gossip_keys import GossipKeys
from shoal.runtime.servers.consul.agent.node import ConsulNode
from shoal.runtime.servers.consul.agent.options import (
    gossip_profile,
    gossip_tags,
    keyring_file,
    read_port,
    seed,
    with_port,
)
from shoal.runtime.servers.consul.agent.settings import Settings

LOGGER = logging.getLogger("shoal.consul.wan")

#: The default WAN gossip port.
WAN_PORT: Final = 8302

#: The name prefix of the WAN user events that carry an event to one datacenter. The target
#: datacenter's name follows the prefix.
EVENT: Final = "shoal:event:"

#: The interval in seconds between checks for local servers that are not in the WAN pool.
_LOOK: Final = 3.0


class WanPool:
    """This server's member of the WAN gossip pool, which links the servers of all datacenters.

    Args:
        settings: The agent's settings.
        id_: This server's node ID.
    """

    def __init__(self, settings: Settings, id_: str) -> None:
        self._settings = settings
        self._tags = gossip_tags(settings, id_)
        self._tags.pop("wan_join_port", None)
        self._host = settings.serf_wan_addr or settings.bind_addr
        seeds = settings.join_wan + settings.retry_join_wan
        self._keys = GossipKeys(keyring_file(settings, "remote"), settings.serf_wan_allowed)
        self._member = self._keys.core = MemberCore(
            f"{settings.node_name}.{settings.datacenter}",
            bind=format_address((self._host, max(0, settings.serf_wan_port))),
            advertise=settings.advertise_addr or None,
            join=[self._seed(address) for address in seeds],
            tags=self._tags,
            key=settings.encrypt or None,
            plaintext=True,  # as in Consul
            profile=gossip_profile(settings, "wan"),
            application=self._keys,
        )
        self._requests: dict[str, StoreClient] = {}
        self._announced = ""

    async def start(self) -> int:
        """Start WAN gossip, and return the port that the gossip sockets are bound to.

        Raises:
            CannotStart: The member cannot start, for example because the port is in use.
        """
        await self._member.start()
        return int(self._member.address[1])

    async def attach(self, node: ConsulNode) -> None:
        """Announce the RPC port and the cluster of the local server `node`, if they are new."""
        own = next(peer for peer in node.core.known if peer.name == node.name)
        server = parse_server(own.tags.get(TAG, ""))
        assert server is not None, "only servers may join the WAN pool"
        tag = server._replace(stage=Stage.MEMBER, cluster=server.joined).encode()
        if tag != self._announced:
            await self._member.set_tags(self._tags | {"port": own.tags["port"], TAG: tag})
            self._announced = tag

    async def close(self) -> None:
        """Stop WAN gossip without leaving the pool, so that the server stays a member."""
        for requests in self._requests.values():
            await requests.close()
        await self._member.close()

    # --- the members

    def keys(self) -> tuple[bytes, ...]:
        """Return the WAN pool's gossip encryption keys, with the primary key first."""
        return self._member.machine.keys

    async def refresh(self) -> None:
        """Do nothing: the WAN member list needs no refresh, because gossip updates the list."""

    @property
    def peers(self) -> tuple[Peer, ...]:
        """All known servers, including servers that have failed or left."""
        return self._member.known

    @property
    def datacenters(self) -> list[str]:
        """The datacenters with a live server: the local one first, then by distance."""
        home = self._settings.datacenter
        distances: dict[str, float] = {home: -1.0}
        for peer in self.peers:
            name = peer.tags.get("dc", "")
            if name and name != home and peer.status is Status.ALIVE:
                distances[name] = min(distances.get(name, float("inf")), self._distance(peer))
        return sorted(distances, key=lambda name: (distances[name], name))

    def _distance(self, peer: Peer) -> float:
        try:
            return self._member.distance(peer.name)
        except (KeyError, ValueError, LookupError):
            return 1e9

    def coordinate(self, name: str) -> dict[str, object]:
        """Return the network coordinate of the WAN member `name` (`NODE.DC`); {} if unknown."""
        known = self._member.machine.coordinates
        found = known.own if name == self._member.name else known.of(name)
        return {} if found is None else dict(found.to_json())

    def statistics(self) -> dict[str, str]:
        """Return the pool's statistics as in `serf info`."""
        return self._member.machine.statistics()

    # --- requests to other datacenters

    def requests(self, datacenter: str) -> StoreClient:
        """Return the client that sends requests directly to the servers of `datacenter`."""
        if datacenter not in self._requests:
            certificates = agent_certificates(self._settings, self.keys, datacenter)
            affinity = Affinity(follows_replacement=True)
            affinity.settle()

            def cluster() -> str:
                affinity.observe(self._servers(datacenter))
                return affinity.cluster

            self._requests[datacenter] = StoreClient(
                self._member.name,
                lambda: servers_of(cluster(), self._servers(datacenter)),
                None,
                rng=Random(SystemRandom().getrandbits(64)),
                timeout=self._settings.rpc_hold_timeout,
                encrypt=certificates.connecting if certificates else lambda: None,
                cluster=cluster,
            )
        return self._requests[datacenter]

    def _servers(self, datacenter: str) -> list[ServerInfo]:
        return list_servers(peer for peer in self.peers if peer.tags.get("dc") == datacenter)

    async def join(self, address: str) -> None:
        """Join the WAN gossip pool through the server at `address`.

        Raises:
            CannotJoin: The other server is unreachable.
        """
        await self._member.join([self._seed(address)])

    def _seed(self, address: str) -> str:
        return seed(address, self._host, self._settings.serf_wan_port, WAN_PORT)

    async def fire(self, datacenter: str, event: bytes) -> None:
        """Send a user event to another datacenter by broadcasting the event in the WAN pool.

        The leader of `datacenter` then fires the event in that datacenter.

        Raises:
            Refused: The event is too large.
        """
        await self._member.fire(EVENT + datacenter, event)

    async def gossip_keys(self, change: KeyChange | None, key: bytes) -> KeysAnswered:
        """Request that all WAN members install, use or remove the gossip encryption key `key`.

        If `change` is None, request the members' installed keys instead.
        """
        return await self._keys.gossip_keys(change, key)

    async def events(self, node: ConsulNode, prefix: str) -> None:
        """Relay user events from the WAN pool to the LAN pool, until cancelled.

        An event is relayed only if the event is addressed to this datacenter and `node` is the
        leader. `prefix` is prepended to the event's name.
        """
        async for event in self._member.events():
            home = EVENT + self._settings.datacenter
            if isinstance(event, UserEventReceived) and event.name == home and node.leads:
                name, _, payload = event.payload.partition(b"\0")
                with suppress(Refused):
                    await node.core.fire(prefix + name.decode(errors="replace"), payload)

    async def look(self, node: ConsulNode) -> None:
        """Periodically add any missing servers of the local datacenter to the WAN pool.

        Also announce the cluster, which a new server joins after it has started. Run until
        cancelled.
        """
        while True:
            await self.attach(node)
            there = {peer.name for peer in self.peers if peer.status is Status.ALIVE}
            for peer in node.core.known:
                port = read_port(peer.tags.get("wan_join_port", ""))
                name = f"{peer.name}.{self._settings.datacenter}"
                if peer.status is Status.ALIVE and port and name not in there:
                    with suppress(CannotJoin):  # the next periodic check retries
                        await self._member.join([with_port(peer.address[0], port)])
            await asyncio.sleep(_LOOK)
