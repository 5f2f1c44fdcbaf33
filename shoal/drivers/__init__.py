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

from importlib import import_module
from typing import TYPE_CHECKING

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

_HOMES = {
    "CallTransport": "call_transport.transport",
    "GossipDiscovery": "gossip_discovery",
    "GroupStatus": "groups_driver.status",
    "GroupsDriver": "groups_driver.driver",
    "HostStatus": "groups_driver.status",
    "RaftClient": "raft_client",
    "RaftDriver": "raft_driver.driver",
    "RequestError": "raft_common.errors",
    "ServerStatus": "raft_driver.status",
    "TcpTransport": "tcp_transport.transport",
}


def _load(name: str) -> object:
    """Load Raft on first use, so that a program with gossip alone starts quickly."""
    if name not in _HOMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_HOMES[name]}"), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
