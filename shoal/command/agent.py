"""`shoal agent`: a Serf agent that takes Serf's flags and can be controlled with `serf`."""

from shoal.serf.process import main

__all__ = ["main"]
