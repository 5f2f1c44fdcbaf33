"""Drivers, which run a state machine on an event loop or on threads.

`RaftDriver` runs a replicated application on asyncio. `TcpTransport` or `CallTransport` carries its
messages, and `GossipDiscovery` finds its servers. Clients outside the cluster use the module
`http`, or `RaftClient` on another channel. `GroupsDriver` runs many Raft groups on one host.
`asyncio_driver`, `selectors_driver` and `threads_driver` run a gossip state machine on UDP and TCP.
A gossip driver of your own can reuse their `resolver`, which looks up host names, and `shared`,
which binds the sockets.
"""

# The internal modules: `retirement` completes `GossipDiscovery.retire`, `raft_common` serves
# both Raft drivers, and `transports` both transports.

from typing import TYPE_CHECKING

from shoal.base.lazy_names import lazy_names

if TYPE_CHECKING:
    from shoal.drivers.call_transport.transport import CallTransport
    from shoal.drivers.gossip_discovery import GossipDiscovery
    from shoal.drivers.groups_driver.driver import GroupsDriver
    from shoal.drivers.groups_driver.status import GroupStatus, HostStatus
    from shoal.drivers.raft_client import RaftClient
    from shoal.drivers.raft_common.errors import RequestError
    from shoal.drivers.raft_driver.driver import RaftDriver
    from shoal.drivers.raft_driver.status import ServerStatus
    from shoal.drivers.tcp_transport.transport import TcpTransport

__all__ = [
    "CallTransport",
    "GossipDiscovery",
    "GroupStatus",
    "GroupsDriver",
    "HostStatus",
    "RaftClient",
    "RaftDriver",
    "RequestError",
    "ServerStatus",
    "TcpTransport",
]

#: Raft is imported on first use, so that a program with gossip alone starts quickly.
_HOMES = {
    "CallTransport": "shoal.drivers.call_transport.transport",
    "GossipDiscovery": "shoal.drivers.gossip_discovery",
    "GroupStatus": "shoal.drivers.groups_driver.status",
    "GroupsDriver": "shoal.drivers.groups_driver.driver",
    "HostStatus": "shoal.drivers.groups_driver.status",
    "RaftClient": "shoal.drivers.raft_client",
    "RaftDriver": "shoal.drivers.raft_driver.driver",
    "RequestError": "shoal.drivers.raft_common.errors",
    "ServerStatus": "shoal.drivers.raft_driver.status",
    "TcpTransport": "shoal.drivers.tcp_transport.transport",
}

if not TYPE_CHECKING:
    __getattr__, __dir__ = lazy_names(globals(), _HOMES)
