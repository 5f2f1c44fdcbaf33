"""The outputs that `NodeMachine` emits in addition to those of its Serf agent and its store."""

from __future__ import annotations

from attrs import frozen

from raft.discovery.bootstrap import BootstrapState
from shoal.runtime.node.cluster.lineage import Relation


@frozen
class SaveBootstrapState:
    """A request to the I/O layer to persist `memory`, then call `bootstrap_state_saved(number)`.

    Attributes:
        number: The value to pass to `bootstrap_state_saved` when the write is durable.
        memory: The bootstrap state, which replaces the previously persisted state. The state
            includes the cluster ID and the server's bootstrap promises. Each promise commits the
            server to bootstrapping a cluster with a specific set of servers.
    """

    number: int
    memory: BootstrapState


@frozen
class ClusterEntered:
    """An event that reports that this server now belongs to a Raft cluster.

    Attributes:
        cluster: The cluster ID.
        founders: The IDs of the initial voters, if this server has just bootstrapped the cluster.
            The tuple is empty if the server has joined an existing cluster or has restarted with
            entries in its log.
    """

    cluster: str
    founders: tuple[str, ...]


@frozen
class BootstrapStuck:
    """Emitted when the cluster cannot be bootstrapped because required servers are missing.

    This server earlier promised to bootstrap a cluster with a set of servers, and needs a majority
    of that set to be alive.

    Attributes:
        missing: The IDs of the absent servers. If those servers never return, restart this server
            with an empty data directory.
    """

    missing: tuple[str, ...]


@frozen
class ClusterForeign:
    """Emitted when gossip lists a server of another Raft cluster; clusters cannot be merged.

    Attributes:
        name: The other server's member name.
        cluster: The other server's cluster ID.
        relation: What that cluster is to this server's.
    """

    name: str
    cluster: str
    relation: Relation = Relation.UNRELATED


@frozen
class DirectoryCopied:
    """An event: this server does not participate in Raft, because a clone of it was detected.

    A clone is another member with this server's ID. A clone results from copying a server's data
    directory.

    Attributes:
        name: The member name of the clone.
        was_first: Whether this server had been active in Raft before the clone was detected.
    """

    name: str
    was_first: bool
