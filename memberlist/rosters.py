"""Saves memory by sharing the records of an initial member list among member tables."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import Final, Self, TypeAlias

from memberlist.arguments import check_known
from memberlist.node import ALIVE, Node

#: The records of a member table that differ from the table's shared `Directory`. None marks a
#: member that is in the directory but not in the table. `records[name]` falls back to the
#: directory, and returns None for an unknown member.
Records: TypeAlias = dict[str, Node | None]


class Directory:
    """A collection of member records that many member tables share. Do not modify this object.

    Attributes:
        by_name: The members by name.
        records: A `dict` subclass that looks up missing names in `by_name`. Each member table has
            one instance, which stores only the records that differ from `by_name`.
    """

    __slots__ = ("by_name", "records")

    def __init__(self, by_name: dict[str, Node]) -> None:
        self.by_name = by_name
        self.records = _records_over(by_name)


def _records_over(directory: dict[str, Node]) -> type[Records]:
    """Return a dict subclass whose lookups of missing names fall back to `directory`.

    `directory` holds the member records that several member tables share. Each call creates a new
    class, whose `__missing__` is `directory.get` itself. A lookup therefore runs no Python code,
    which halves the lookup time.
    """

    class DifferingRecords(Records):
        __slots__ = ()
        __missing__ = directory.get

    return DifferingRecords


class Roster(tuple[Node, ...]):  # noqa: SLOT001 - a tuple can have none beside its items
    """An initial list of alive members, validated once and shared by many member tables.

    Each member table stores only the records that differ from the roster. Ten thousand members can
    therefore run in one process, and share one copy of the unchanged records. Treat a roster as
    immutable.

    Attributes:
        directory: The members by name.
        kinds: Counts the members by their protocol versions. Each key is a pair `(Node.versions,
            is_alive)`, and `is_alive` is always True in a roster.
    """

    directory: Directory
    kinds: Counter[tuple[bytes, bool]]

    def __new__(cls, known: Iterable[Node] = ()) -> Self:
        """Create an initial member list from the alive members in `known`; skip the other members.

        Raises:
            ValueError, TypeError: A member has a field that is not valid in the wire format, or
                only some of the members have IP addresses.
        """
        checked = map(check_known, known)
        roster = super().__new__(cls, [node for node in checked if node.state is ALIVE])
        by_name = {node.name: node for node in roster}
        if len({bool(node.ip) for node in roster}) > 1:
            raise ValueError("known members must all have IP addresses, or all have none")
        roster.directory = Directory(by_name)
        roster.kinds = Counter((node.versions, True) for node in by_name.values())
        return roster


#: The empty roster, for a member that starts alone.
NOBODY: Final = Roster()
