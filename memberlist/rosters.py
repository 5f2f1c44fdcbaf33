"""Saves memory by sharing the records and names of an initial member list among member tables.

A large table stores each name as a two-byte or four-byte index into the shared list of names.
"""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import ClassVar, Final, Self, TypeAlias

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
        names: The member names, in the order of `by_name`.
        numbers: The index of each name in `names`.
        order: The indexes 0 to `len(names) - 1`. `SharedNames` copies this array to create a list
            of all the names.
        records: A `dict` subclass that looks up missing names in `by_name`. Each member table has
            one instance, which stores only the records that differ from `by_name`.
    """

    __slots__ = ("by_name", "names", "numbers", "order", "records")

    def __init__(self, by_name: dict[str, Node]) -> None:
        self.by_name = by_name
        self.names = list(by_name)
        self.numbers = {name: number for number, name in enumerate(self.names)}
        self.order = _array(len(by_name), range(len(by_name)))
        self.records = _records_over(by_name)


def _array(limit: int, numbers: Iterable[int]) -> array[int]:
    """Return `numbers`, which must be below `limit`, as an array of unsigned integers.

    Each item has two bytes if `limit` is at most 65536, and four bytes otherwise.
    """
    return array("H" if limit <= 1 << 16 else "I", numbers)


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


class OwnNames(list[str]):
    """Member names in probe order, stored as a plain list (compare `SharedNames`).

    >>> names = OwnNames("abcd")
    >>> names.exchange(0, 2), names.drop(1), names
    ('c', None, ['c', 'd', 'a'])
    """

    __slots__ = ()
    has_many_unshared: ClassVar = False

    def exchange(self, place: int, other: int) -> str:
        """Swap the names at indexes `place` and `other`; return the new name at `place`."""
        name = self[other]
        self[other] = self[place]
        self[place] = name
        return name

    def drop(self, place: int) -> None:
        """Remove the name at index `place`, and move the last name to that index."""
        last = self.pop()
        if place < len(self):
            self[place] = last


class SharedNames:
    """An ordered list of names that stores each name as a two-byte or four-byte index.

    An index normally refers to a name in a shared `Directory`. Names that are not in the
    `Directory` are stored in a private list, and get higher indexes.

    >>> directory = Directory(dict.fromkeys("abc"))
    >>> names = SharedNames(directory)
    >>> names.append("d")
    >>> names.exchange(0, 2), names.drop(1), list(names)
    ('c', None, ['c', 'd', 'a'])
    """

    __slots__ = ("_directory", "_numbers", "_others")

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._others: list[str] = []
        # Each name's index in the directory; higher indexes refer to `_others`.
        self._numbers = directory.order[:]

    def __len__(self) -> int:
        return len(self._numbers)

    def __getitem__(self, place: int) -> str:
        number, names = self._numbers[place], self._directory.names
        return names[number] if number < len(names) else self._others[number - len(names)]

    def __iter__(self) -> Iterator[str]:
        names = self._directory.names + self._others
        return map(names.__getitem__, self._numbers)

    def append(self, name: str) -> None:
        number = self._directory.numbers.get(name)
        if number is None:
            number = len(self._directory.names) + len(self._others)
            self._others.append(name)
        if number == 1 << 16:
            self._numbers = _array(number + 1, self._numbers)
        self._numbers.append(number)

    def exchange(self, place: int, other: int) -> str:
        """Swap the names at the indexes `place` and `other`; return the name now at `place`."""
        numbers, names = self._numbers, self._directory.names
        number = numbers[other]
        numbers[other] = numbers[place]
        numbers[place] = number
        return names[number] if number < len(names) else self._others[number - len(names)]

    def drop(self, place: int) -> None:
        """Remove the name at index `place`, and fill the gap with the list's last name."""
        last = self._numbers.pop()
        if place < len(self._numbers):
            self._numbers[place] = last

    @property
    def has_many_unshared(self) -> bool:
        """Whether this list stores too many unshared names.

        A name is unshared if the name is missing from the shared `Directory`. The list stores such
        a name separately, and keeps that copy even after the name is removed. The limit for
        unshared names is 64 plus a quarter of the list's length. Above the limit, sharing saves
        little memory, so the member table switches to a plain list (`OwnNames`).
        """
        return len(self._others) > 64 + len(self._numbers) // 4
