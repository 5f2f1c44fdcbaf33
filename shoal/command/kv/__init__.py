"""`shoal kv`: use the store of a running cluster from the shell."""

from shoal.command.kv.parser import main

__all__ = ["main"]
