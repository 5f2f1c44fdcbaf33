"""The node setup that the sample programs share."""

from __future__ import annotations

import shoal
from kvstore.entry import Entry


def server(name: str, timeout: float = 30.0) -> shoal.Node:
    """Return one server of a three-server cluster."""
    others = ["n1", "n2", "n3"]
    return shoal.Node(name, directory=name, join=others, expect=3, timeout=timeout)


def revision(seen: Entry | None) -> int:
    """Return the revision for a compare-and-set of an entry, or 0 if the key is absent."""
    return 0 if seen is None else seen.mod_revision


def number(seen: Entry | None, start: int = 0) -> int:
    """Return an entry's value as an integer, or `start` if the key is absent."""
    return start if seen is None else int(seen.value)
