"""`shoal queue`: inspect a work queue, and manage its dead jobs."""

from shoal.command.queue.parser import main

__all__ = ["main"]
