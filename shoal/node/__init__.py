"""A node: a member that also keeps the replicated store.

| module | what it owns |
|---|---|
| node.py | `Node`: what an application starts |
| core.py | `NodeCore`: what runs on the engine; servers with a state of their own subclass it |
| starting.py | its arguments, files and ports |
| calls.py, locks.py, changes.py, access.py | the methods for the store |
| requests.py, leader_search.py, channels.py | which server is asked, and when to ask again |
| direct.py, asked.py | requests to the server in our own process |
| service.py | what a server does for others, and what it has its machine do |
| served.py | a connection from another node, and the limits of what strangers cost |
| links.py | its connections to the other servers |
| disk_writing.py, worker.py | its disk, and the thread that writes |
| connections.py, channel.py | TCP to other nodes |
| security.py, certificates.py, tls.py | who may connect, and what encrypts it |
| protocol.py, frames.py, answers.py, limits.py | the bytes between nodes, and their limits |
| watching.py, watch_codec.py | requests that wait for changes, and their answers |
| memory_file.py | the file with a server's cluster and pledges |
| machine.py, announcing.py, outputs.py | the composite that decides all, under the contract |
| replicated_store.py, replica.py | its store: Raft, and the state that the log's entries make |
| snapshots.py, ticks.py | when the state is written down, and the store's time |
| founding.py, autopilot.py, servers.py | its rules: founding, votes, and the servers' tag |
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import shoal

if TYPE_CHECKING:
    from shoal import (
        Conflict,
        Lock,
        LockLost,
        NoAnswer,
        Node,
        OutcomeUnknown,
        StoreRefused,
        WatchLost,
    )

__all__ = [
    "Conflict",
    "Lock",
    "LockLost",
    "NoAnswer",
    "Node",
    "OutcomeUnknown",
    "StoreRefused",
    "WatchLost",
]


def _load(name: str) -> object:
    """Load a name when it is first used: the command line needs only a few of the modules."""
    if name in __all__:
        return getattr(shoal, name)
    raise AttributeError(f"module 'shoal.node' has no attribute {name!r}")


if not TYPE_CHECKING:
    __getattr__ = _load
