"""`shoal agent`: a member of a Serf cluster; the flags are Serf's, and `serf` drives it."""

from shoal.serf.process import main

__all__ = ["main"]
