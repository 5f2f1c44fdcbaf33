"""`shoal queue`: add jobs to a work queue, inspect it, and manage its dead jobs."""

from shoal.command.queue.parser import main

__all__ = ["main"]
