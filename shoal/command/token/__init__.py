"""`shoal token`: create, change, list and revoke the access tokens of `https://` clients."""

from shoal.command.token.parser import main

__all__ = ["main"]
