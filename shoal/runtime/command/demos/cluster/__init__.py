"""A demonstration that runs a gossip cluster over real sockets and injects a series of faults.

The command `shoal cluster` runs the demonstration. The module `play` injects the faults, `member`
runs one member, and `timeline` prints the events.
"""

from shoal.runtime.command.demos.cluster.play import Options, run

__all__ = ["Options", "run"]
