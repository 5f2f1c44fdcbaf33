"""The exceptions of operator commands."""

from __future__ import annotations


class TryAgain(Exception):
    """The command cannot run at the moment, for example during an election."""
