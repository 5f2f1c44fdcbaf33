"""Convert members and suspicions to built-in Python values, for a bug report."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from memberlist.members import MemberTable
from memberlist.suspicion import Suspicion


def dump_members(table: MemberTable) -> dict[str, dict[str, Any]]:
    """Return the record of each member, by name. O(n)."""
    return {
        node.name: {
            "state": node.state.name.lower(),
            "incarnation": node.incarnation,
            "address": f"{node.address[0]}:{node.address[1]}",
            "versions": list(node.versions),
            "meta": node.meta.hex(),
            "since": table.since(node.name),
        }
        for node in table
    }


def dump_suspicions(suspicions: Mapping[str, Suspicion]) -> dict[str, dict[str, Any]]:
    """Return the active suspicions, keyed by the suspected member's name."""
    return {
        name: {
            "suspected_by": suspicion.suspected_by,
            "confirmed_by": list(suspicion.confirmed_by),
            "since": suspicion.since,
            "deadline": suspicion.deadline,
        }
        for name, suspicion in suspicions.items()
    }
