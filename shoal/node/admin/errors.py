"""The exceptions of operator commands."""

from __future__ import annotations

from shoal.errors import Refused
from shoal.node.admin.messages import OLD_RELEASE


class Unsupported(Refused):
    """A server's release does not have operator commands."""

    def __init__(self, server: str) -> None:
        super().__init__(f"{server} runs Shoal {OLD_RELEASE}, which lacks this command: upgrade it")


class TryAgain(Exception):
    """The command cannot run at the moment, for example during an election."""
