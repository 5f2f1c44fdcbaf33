"""`shoal agent`: a Serf agent with Serf's flags, which the `serf` command can control."""

from shoal.serf.process import main

__all__ = ["main"]
