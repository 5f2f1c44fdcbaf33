"""Forms a cluster from servers that discover each other, and keeps its membership up to date.

Each server publishes a short announcement through any discovery mechanism, such as gossip or a
registry, and passes the live servers' announcements to `Discovery.update`.
"""

from typing import TYPE_CHECKING

from raft.discovery.peers import server_name

if TYPE_CHECKING:
    from raft.discovery.discovery import Announce, Discovery, DiscoveryProblem
    from raft.discovery.identity import DiscoveryStorage, server_id

__all__ = [
    "Announce",
    "Discovery",
    "DiscoveryProblem",
    "DiscoveryStorage",
    "server_id",
    "server_name",
]


def _load(name: str) -> object:
    """Load the server on first use, so that a client that only reads IDs starts quickly."""
    if name not in __all__:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from raft.discovery import discovery, identity  # noqa: PLC0415

    return (vars(discovery) | vars(identity))[name]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})


if not TYPE_CHECKING:  # a type checker would otherwise accept any name
    __getattr__ = _load
