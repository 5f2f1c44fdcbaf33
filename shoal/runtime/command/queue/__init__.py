"""`shoal queue`: inspect a work queue, and manage its dead jobs."""

from shoal.runtime.command.queue.parser import main

__all__ = ["main"]
