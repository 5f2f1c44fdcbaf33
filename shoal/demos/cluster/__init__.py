"""A demonstration: several members over real sockets, with faults in turn.

`shoal cluster` runs it; `play` has the acts, `member` one member, and `timeline` the output.
"""

from shoal.demos.cluster.play import Options, run

__all__ = ["Options", "run"]
