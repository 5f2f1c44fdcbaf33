"""`shoal agent`: a Serf agent that takes Serf's flags and can be controlled with Serf's CLI."""

from shoal.serf.process import main

__all__ = ["main"]
