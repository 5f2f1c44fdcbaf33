"""The servers of a datacenter: the leader, the voters, and their addresses."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from attrs import frozen

from shoal.base.net.addresses import format_address
from shoal.runtime.servers.consul.agent.node import server_id
from shoal.runtime.servers.consul.agent.options import read_port
from shoal.runtime.servers.consul.state import servers
from shoal.runtime.servers.consul.web.request import Reading

if TYPE_CHECKING:
    from shoal.runtime.servers.consul.agent.agent import Agent


@frozen
class Server:
    """A Consul server in the Raft configuration of a datacenter.

    Attributes:
        id: The node ID.
        name: The node name, or the Raft ID if the server is not a known gossip member.
        address: The host and port on which the server accepts requests from other agents.
        raft_id: The server's ID in the Raft configuration.
        leads: Whether the server is the leader.
        votes: Whether the server is a voter.
        is_alive: Whether gossip considers the server alive.
    """

    id: str
    name: str
    address: str
    raft_id: str
    leads: bool
    votes: bool
    is_alive: bool


@frozen
class Consensus:
    """The Raft status as one server reports it.

    Attributes:
        servers: All voters and learners, sorted by name.
        term: The current term.
        index: The index of the last committed entry.
    """

    servers: tuple[Server, ...]
    term: int
    index: int

    @property
    def leader(self) -> str:
        """The address of the leader; "" if the leader or its address is unknown."""
        return next((server.address for server in self.servers if server.leads), "")

    @property
    def voters(self) -> list[str]:
        """The addresses of the voters."""
        return [server.address for server in self.servers if server.votes]

    @property
    def is_healthy(self) -> bool:
        """Whether all servers are alive."""
        return all(server.is_alive for server in self.servers)

    @property
    def tolerance(self) -> int:
        """The number of live voters that can still fail before the cluster loses its quorum."""
        voters = [server for server in self.servers if server.votes]
        return max(0, sum(server.is_alive for server in voters) - (len(voters) // 2 + 1))


async def consensus(agent: Agent, datacenter: str = "") -> Consensus:
    """Return the Raft status of a datacenter; "" selects the local datacenter.

    Raises:
        ConsulError: The datacenter is unreachable.
    """
    link = await agent.datacenters.link(datacenter)
    reply = await link.read("", Reading(consistency="stale"), servers.consensus)
    known: dict[str, Any] = reply.value
    members = {
        server_id(peer.tags): (name, peer) for name, peer in agent.datacenters.peers(datacenter)
    }
    found = []
    for raft_id in (*known["Voters"], *known["Learners"]):
        name, peer = members.get(raft_id, ("", None))
        if peer is None:
            found.append(Server("", raft_id, "", raft_id, False, raft_id in known["Voters"], False))
            continue
        address = format_address((peer.address[0], read_port(peer.tags.get("port", ""))))
        leads, votes = raft_id == known["Leader"], raft_id in known["Voters"]
        is_alive = int(peer.status) == 1
        id_ = peer.tags.get("id", "")
        found.append(Server(id_, name, address, raft_id, leads, votes, is_alive))
    found.sort(key=lambda server: server.name)
    return Consensus(tuple(found), known["Term"], known["Index"])
