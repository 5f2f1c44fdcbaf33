"""Finds the datacenters that this agent can reach, and sends requests to their servers."""

from __future__ import annotations

from typing import Any, Final

from serfevents import KeyChange
from shoal.errors import CannotJoin, Refused
from shoal.runtime.node.client.client import StoreClient
from shoal.runtime.servers.consul.agent.error_texts import not_joined
from shoal.runtime.servers.consul.agent.keyrings import PoolAnswered, by_server, in_pools
from shoal.runtime.servers.consul.agent.node import ConsulNode, describe
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.rules.translation import translated
from shoal.runtime.servers.consul.state import queries, rights
from shoal.runtime.servers.consul.state.access import Access
from shoal.runtime.servers.consul.wan.client import WanClient
from shoal.runtime.servers.consul.wan.pool import WanPool
from shoal.runtime.servers.consul.web.request import Reading

_NO_PATH: Final = "No path to datacenter"


class Elsewhere:
    """An adapter through which a `StateClient` sends reads and writes to a remote datacenter.

    Args:
        requests: Sends requests to that datacenter's servers.
    """

    replica_here = None

    def __init__(self, requests: StoreClient) -> None:
        self.requests = requests

    def contact(self) -> tuple[int, bool]:
        """Return the milliseconds since the last leader contact, and whether a leader is known.

        The result is always `(0, True)`, because the remote datacenter's servers check for a leader
        themselves.
        """
        return 0, True


async def access_by(link: StateClient, token: str) -> Access:
    """Look up the permissions of an ACL token in the datacenter to which `link` sends requests.

    Permissions can differ between datacenters, because a policy may be limited to certain
    datacenters.

    Raises:
        ConsulError: That datacenter rejects the token, or no server responds.
    """
    reply = await link.read("", Reading(consistency="stale"), rights.resolve, token)
    return rights.access_from(reply.value)[1]


class Datacenters:
    """An agent's access to the local datacenter and to all remote datacenters that it knows.

    Args:
        settings: The agent's settings.
        node: The agent's cluster node in the local datacenter.
        link: The client for the local datacenter's state.
        pool: The WAN pool on a server, or the `WanClient` on a client agent; None on a server that
            has WAN gossip disabled.
    """

    def __init__(
        self,
        settings: Settings,
        node: ConsulNode,
        link: StateClient,
        pool: WanPool | WanClient | None,
    ) -> None:
        self._settings = settings
        self._node = node
        self._pool = pool
        self._links = {settings.datacenter: link, "": link}

    async def names(self) -> list[str]:
        """Return the names of the local datacenter and of the reachable ones, nearest first."""
        if self._pool is None:
            return [self._settings.datacenter]
        await self._pool.refresh()
        return self._pool.datacenters

    def is_here(self, name: str) -> bool:
        """Return whether `name` is the local datacenter; "" also means the local datacenter."""
        return name in {"", self._settings.datacenter}

    async def link(self, name: str) -> StateClient:
        """Return the client that reads and writes the state of the datacenter `name`.

        "" means the local datacenter.

        Raises:
            ConsulError: The datacenter is remote, and has no known live server.
        """
        await self.check(name)
        if name not in self._links:
            assert self._pool is not None
            self._links[name] = StateClient(Elsewhere(self._pool.requests(name)))
        return self._links[name]

    async def check(self, name: str) -> None:
        """Check that the datacenter `name` is local or has a live server; "" means local.

        Raises:
            ConsulError: The datacenter is remote, and has no known live server.
        """
        if not self.is_here(name) and name not in await self.names():
            raise ConsulError(500, _NO_PATH)

    async def join(self, address: str) -> None:
        """Join the WAN gossip pool through the server at `address`.

        Raises:
            ConsulError: The join fails, this agent is not a server, or WAN gossip
                is disabled.
        """
        if not isinstance(self._pool, WanPool):
            raise ConsulError(500, "WAN join is only possible from a server")
        try:
            await self._pool.join(address)
        except CannotJoin as error:
            if reason := not_joined(error.reasons):
                raise ConsulError(500, reason) from None

    async def access(self, token: str, name: str) -> Access:
        """Return the permissions of the ACL token `token` in the datacenter `name`.

        Raises:
            ConsulError: The datacenter is unreachable, or rejects the token.
        """
        return await access_by(await self.link(name), token)

    async def fire(self, token: str, name: str, event: str, payload: bytes) -> None:
        """Fire the user event named `event` in the remote datacenter `name`.

        A client agent sends the event through a server, and that server checks the permission of
        the ACL token `token`. If this agent is itself a server, this method ignores `token`, so the
        caller must check the permission.

        Raises:
            ConsulError: The request fails. For example, the event is too large, the token lacks
                permission, or no server responds.
        """
        assert self._pool is not None, "sending an event to another datacenter requires a WAN pool"
        try:
            data = event.encode() + b"\0" + payload
            if isinstance(self._pool, WanClient):
                await self._pool.fire(token, name, data)
            else:
                await self._pool.fire(name, data)
        except Refused as error:
            raise ConsulError(500, str(error)) from None

    async def fail_over(
        self, token: str, query: dict[str, Any], origin: str
    ) -> tuple[str, int, list[dict[str, Any]]]:
        """Execute a prepared query in its failover datacenters, until one datacenter has results.

        Args:
            token: The secret ID of the ACL token to use.
            query: The prepared query.
            origin: The datacenter in which the query has already run without finding service
                instances; "" for the local datacenter. This datacenter is not tried again.

        Returns:
            The datacenter that had results, the number of datacenters tried, and the instances.
            If no datacenter had results, the first value is `origin`. With `translate_wan_addrs`,
            remote instances have their WAN addresses.
        """
        wanted, origin = query["Service"]["Failover"], origin or self._settings.datacenter
        others = [name for name in await self.names() if name != origin]
        nearest = others[: wanted["NearestN"]]
        listed = [name for name in wanted["Datacenters"] or () if name in others]
        tried = 0
        for name in dict.fromkeys(nearest + listed):
            tried += 1
            try:
                reply = await (await self.link(name)).read(
                    token, Reading(), queries.found_by, query
                )
            except ConsulError:  # try the next datacenter
                continue
            if reply.value:
                is_far = self._settings.translate_wan_addrs and not self.is_here(name)
                return name, tried, translated(reply.value) if is_far else reply.value
        return origin, tried, []

    async def gossip_keys(
        self, token: str, change: KeyChange | None, key: bytes, *, everywhere: bool
    ) -> list[PoolAnswered]:
        """Install, activate or remove a gossip encryption key; list keys if `change` is None.

        If `everywhere` is true, the operation covers the WAN pool and the LAN pools of all
        reachable datacenters. Otherwise the operation covers only the local LAN pool.

        Raises:
            ConsulError: A server does not respond, or denies the request.
        """
        pool = self._pool if everywhere else None
        if isinstance(pool, WanClient):
            return await by_server(self._node.requests, token, change, key, everywhere=True)
        return await in_pools(self._settings.datacenter, self._node, pool, token, change, key)

    # --- the servers of all datacenters

    def members(self) -> list[dict[str, Any]]:
        """Return the members of the WAN pool; an empty list if this agent is not in the pool."""
        peers = self._pool.peers if isinstance(self._pool, WanPool) else ()
        return [describe(peer) for peer in peers]

    def statistics(self) -> dict[str, str]:
        """Return the WAN pool's statistics as in `serf info`; {} if this agent is not a member."""
        return self._pool.statistics() if isinstance(self._pool, WanPool) else {}

    def peers(self, name: str) -> list[tuple[str, Any]]:
        """Return `(node name, member record)` for each known gossip member of datacenter `name`.

        For a remote datacenter, only the servers are known.
        """
        if self.is_here(name) or self._pool is None:
            return [(peer.name, peer) for peer in self._node.core.known]
        return [
            (peer.name.removesuffix(f".{name}"), peer)
            for peer in self._pool.peers
            if peer.tags.get("dc") == name
        ]

    async def coordinates(self) -> list[dict[str, Any]]:
        """Return the WAN network coordinates of the servers, grouped by datacenter."""
        if self._pool is None:
            return []
        found = []
        for name in await self.names():
            servers = [
                {"Node": peer.name.removesuffix(f".{name}"), "Segment": "", "Coord": coordinate}
                for peer in self._pool.peers
                if peer.tags.get("dc") == name and (coordinate := self._pool.coordinate(peer.name))
            ]
            found.append({"Datacenter": name, "AreaID": "wan", "Coordinates": servers})
        return found
