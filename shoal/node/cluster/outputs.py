"""The outputs of a node's machine beside those of its parts."""

from __future__ import annotations

from attrs import frozen

from shoal.node.cluster.bootstrap import BootstrapState


@frozen
class SaveBootstrapState:
    """An effect: write `memory` to the disk, then call `bootstrap_state_saved(number)`.

    Attributes:
        number: The argument of `bootstrap_state_saved`.
        memory: Replaces all that was written before.
    """

    number: int
    memory: BootstrapState


@frozen
class ClusterEntered:
    """An event: the server belongs to a cluster from now on.

    Attributes:
        cluster: Its name.
        founders: The founders' ids if it founds the cluster now; () if it joins or comes back.
    """

    cluster: str
    founders: tuple[str, ...]


@frozen
class BootstrapStuck:
    """An event: enough servers are present, but too few that we pledged to before.

    Attributes:
        missing: The ids of the absent ones; if they never come back, this server has to begin with
            an empty disk.
    """

    missing: tuple[str, ...]


@frozen
class ClusterForeign:
    """An event: a server of another cluster is present; the two clusters can't be merged.

    Attributes:
        name: The name of its member.
        cluster: Its cluster.
    """

    name: str
    cluster: str


@frozen
class DirectoryCopied:
    """An event: another member runs on a copy of our disk, so our server takes no part any more.

    Attributes:
        name: The name of the member.
        was_first: Whether our server had taken part before.
    """

    name: str
    was_first: bool
