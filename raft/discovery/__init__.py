"""Forms a cluster from servers that discover each other, and keeps its membership up to date.

Each server publishes a short announcement through any discovery mechanism, such as gossip or a
registry, and passes the live servers' announcements to `Discovery.update`.
"""

from raft.discovery.discovery import Announce, Discovery, DiscoveryProblem
from raft.discovery.identity import DiscoveryStorage, server_id
from raft.discovery.peers import server_name

__all__ = [
    "Announce",
    "Discovery",
    "DiscoveryProblem",
    "DiscoveryStorage",
    "server_id",
    "server_name",
]
