"""The node setup that the sample programs share."""

from __future__ import annotations

import shoal
from kvstore.entry import Entry


def server(name: str, patience: float = 30.0) -> shoal.Node:
    """Return a server of three."""
    others = ["n1", "n2", "n3"]
    return shoal.Node(name, directory=name, join=others, expect=3, patience=patience)


def revision(seen: Entry | None) -> int:
    """Return what a key's revision must still be when we write it."""
    return 0 if seen is None else seen.mod_revision


def number(seen: Entry | None, start: int = 0) -> int:
    """Return the number that a key has."""
    return start if seen is None else int(seen.value)
