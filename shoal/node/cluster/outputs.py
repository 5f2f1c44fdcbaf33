"""The outputs that `NodeMachine` emits in addition to those of its Serf agent and its store."""

from __future__ import annotations

from attrs import frozen

from shoal.node.cluster.bootstrap import BootstrapState


@frozen
class SaveBootstrapState:
    """A request to the driver to persist `memory` and then call `bootstrap_state_saved(number)`.

    Attributes:
        number: The value to pass to `bootstrap_state_saved` when the write is durable.
        memory: The server's cluster ID and its promises to bootstrap a cluster. This state replaces
            the previously persisted state.
    """

    number: int
    memory: BootstrapState


@frozen
class ClusterEntered:
    """An event: the server belongs to a cluster from now on.

    Attributes:
        cluster: The cluster ID.
        founders: The IDs of the initial voters when bootstrapping; () when joining or restarting.
    """

    cluster: str
    founders: tuple[str, ...]


@frozen
class BootstrapStuck:
    """An event: the cluster cannot be bootstrapped, because required servers are missing.

    This server earlier promised to bootstrap a cluster with a set of servers, and needs a majority
    of that set to be alive.

    Attributes:
        missing: The IDs of the absent servers. If those servers never return, this server must be
            restarted with an empty directory.
    """

    missing: tuple[str, ...]


@frozen
class ClusterForeign:
    """An event: a server of another cluster is present; the two clusters can't be merged.

    Attributes:
        name: The other server's member name.
        cluster: The other server's cluster ID.
    """

    name: str
    cluster: str


@frozen
class DirectoryCopied:
    """An event: this server has stopped participating in Raft, because it has a clone.

    A clone is another member that uses this server's ID, because a data directory was copied.

    Attributes:
        name: The member name of the clone.
        was_first: Whether this server had been active in Raft before the clone was detected.
    """

    name: str
    was_first: bool
