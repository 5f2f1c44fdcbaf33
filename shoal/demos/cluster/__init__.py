"""A demonstration that runs a gossip cluster over real sockets and injects a series of faults.

`shoal cluster` runs it. `play` injects the faults, `member` runs one member, and `timeline` prints
the events.
"""

from shoal.demos.cluster.play import Options, run

__all__ = ["Options", "run"]
