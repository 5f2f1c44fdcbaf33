"""The outputs that `NodeMachine` emits in addition to those of its Serf agent and its store."""

from __future__ import annotations

from attrs import frozen

from shoal.node.cluster.bootstrap import BootstrapState


@frozen
class SaveBootstrapState:
    """An effect: write `memory` to the disk, then call `bootstrap_state_saved(number)`.

    Attributes:
        number: The value to pass to `bootstrap_state_saved` when the write is durable.
        memory: The new state, which replaces the previous one.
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
    """An event: bootstrap is blocked because servers from an earlier promise are missing.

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
    """An event: another member is a clone of this server, so this server is now inactive.

    Attributes:
        name: The member name of the clone.
        was_first: Whether this server had been active in Raft before the clone was detected.
    """

    name: str
    was_first: bool
