"""Tracks the revision of the last change below each directory.

A directory is a key prefix that ends with a separator, such as "a/b/". A directory's index, like
Consul's index for blocking queries, is the revision of the last change to any key below the
directory. Every change to a key, including a deletion, updates the index of all the key's ancestor
directories. The index of a directory never decreases. While the directory has keys, only a change
below the directory increases the index. Compaction can also increase the index of an empty
directory; see `Tree.index_below`. The root, "", is not stored; `Tree.visible_revision` computes the
root's index.

Each directory has a number, and each record stores its directory's number. A write can therefore
update the indexes of all ancestor directories without slicing or hashing strings. Directory numbers
may differ between replicas.

Only directories up to `LEVELS_MAX` levels deep are stored. Otherwise, a key with many separators
would need memory quadratic in the key's length. The index of a deeper prefix is computed by
scanning the keys under that prefix.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from kvstore.keys import prefix_end

NO_DIRECTORY: Final = -1

#: Maximum number of directory levels that are indexed.
LEVELS_MAX: Final = 32


def directory_of(key: str, separator: str) -> str:
    """Return the prefix of a key through its last separator, or "" if it has no separator.

    >>> directory_of("web/port/http", "/")
    'web/port/'
    """
    return key[: key.rfind(separator) + 1]


def common_prefix(one: str, other: str) -> str:
    """Return the longest prefix that two strings share.

    >>> common_prefix("web/a", "web/b")
    'web/'
    """
    for place, (left, right) in enumerate(zip(one, other, strict=False)):
        if left != right:
            return one[:place]
    return min(one, other, key=len)


class Saved:
    """The old revisions of the directories that changed after a view was opened, by number."""

    def __init__(self) -> None:
        self.revisions: dict[int, int] = {}


class Directories:
    """The directories (key prefixes that end with the separator) and their latest revisions.

    Each directory is identified by its name and by a number, which is its position in the lists
    `names`, `revisions` and `parents`.

    Attributes:
        names: The name of each directory by its number.
        reused: A counter that increases each time a new directory reuses the number of a removed
            directory.
        revisions: The revision of the last change below each directory, by number.
        parents: The directory number of each directory's parent, or `NO_DIRECTORY` for a top-level
            directory.
        saved: One item for each open point-in-time view (see `freeze`). For each directory that has
            changed since the view was opened, the item holds the revision that the directory had
            when the view was opened. While a view is open, call `save` before assigning to
            `revisions` directly. `touch` needs no such call.
    """

    def __init__(self, separator: str) -> None:
        self.separator = separator
        self.names: list[str] = []
        self.reused = 0
        self._numbers: dict[str, int] = {}
        self.revisions: list[int] = []
        self.parents: list[int] = []
        self.saved: list[Saved] = []
        # The number of subdirectories of each directory, and the directory numbers free for reuse.
        self._children: list[int] = []
        self._free: list[int] = []

    def __len__(self) -> int:
        return len(self._numbers)

    def index(self, name: str) -> int | None:
        """Return the revision of the last change under the directory `name`, or None if unknown."""
        number = self._numbers.get(name)
        return None if number is None else self.revisions[number]

    def indexed(self, key: str) -> str:
        """Return the part of `key` up to and including its last separator, such as "a/b/".

        If that part has more than `LEVELS_MAX` levels, return only the first `LEVELS_MAX` levels.
        `key` may be a key or a prefix.
        """
        name = directory_of(key, self.separator)
        if name.count(self.separator) <= LEVELS_MAX:
            return name
        cut = -1
        for _ in range(LEVELS_MAX):
            cut = name.index(self.separator, cut + 1)
        return name[: cut + 1]

    def enclosing(self, low: str, high: str | None) -> str:
        """Return a directory (a key prefix) that contains all keys in [`low`, `high`).

        The result is usually the deepest directory that contains the range, and may be the root
        (""). The result has at most `LEVELS_MAX` levels.
        """
        if high is None:
            return ""
        if high.startswith(low) or prefix_end(low) == high:
            return self.indexed(low)
        return self.indexed(common_prefix(low, high))

    def above(self, key: str) -> Iterator[str]:
        """Yield the names of a key's ancestor directories, deepest first.

        The root and directories deeper than `LEVELS_MAX` levels are omitted.
        """
        name = self.indexed(key)
        while name:
            yield name
            name = directory_of(name[:-1], self.separator)

    def number(self, key: str) -> int:
        """Return the number that identifies the key's directory, adding the directory if it is new.

        For a directory more than `LEVELS_MAX` levels deep, the result is the number of its ancestor
        at depth `LEVELS_MAX`. The result is `NO_DIRECTORY` if the key contains no separator.

        Complexity: O(length of the key). A new directory also allocates O(depth) strings.
        """
        name = key[: key.rfind(self.separator) + 1]
        number = self._numbers.get(name)
        if number is not None:
            return number
        if not name:
            return NO_DIRECTORY
        if name.count(self.separator) > LEVELS_MAX:
            name = self.indexed(name)
            number = self._numbers.get(name)
        return self._make(name) if number is None else number

    def touch(self, number: int, revision: int) -> None:
        """Set the last-change revision of directory `number` and all its ancestors to `revision`.

        Complexity: O(depth).
        """
        if self.saved:
            self.save(number)
        revisions, parents = self.revisions, self.parents
        while number >= 0:
            revisions[number] = revision
            number = parents[number]

    def assign(self, name: str, revision: int) -> None:
        """Record `revision` as the last change to any key with the directory prefix `name`.

        The revisions of the parent directories are not updated.
        """
        self.revisions[self.number(name)] = revision

    def release(self, name: str, floor: int) -> bool:
        """Remove a directory unless it has subdirectories or changed after the revision `floor`.

        Return whether it was removed. The caller must ensure that the directory contains no keys.
        """
        number = self._numbers.get(name)
        if number is None or self._children[number] or self.revisions[number] > floor:
            return False
        del self._numbers[name]
        parent = self.parents[number]
        if parent >= 0:
            self._children[parent] -= 1
        self._free.append(number)
        return True

    def fits(self, changes: Iterable[tuple[int, int]]) -> bool:
        """Return whether the directories match `changes`, which are (number, revision) pairs.

        Each directory must have a change in or below it, and its revision must be at least that of
        its changes and subdirectories.
        """
        revisions, parents = self.revisions, self.parents
        used = set()
        for number, revision in changes:
            if number >= 0:
                if revisions[number] < revision:
                    return False
                used.add(number)
        for number in list(used):
            above = parents[number]
            while above >= 0 and above not in used:
                used.add(above)
                above = parents[above]
        below = ((parents[number], revisions[number]) for number in used)
        return len(used) == len(self._numbers) and all(
            above < 0 or revisions[above] >= revision for above, revision in below
        )

    # --- views

    def save(self, number: int) -> None:
        """Copy the revisions of a directory and its ancestors into each open `View`.

        Call this method before the revisions change.
        """
        while number >= 0:
            for saved in self.saved.copy():
                saved.revisions.setdefault(number, self.revisions[number])
            number = self.parents[number]

    def freeze(self) -> Saved:
        """Open a copy-on-write view of the directories' revisions; see `index_in` and `thaw`."""
        saved = Saved()
        self.saved.append(saved)
        return saved

    def thaw(self, saved: Saved) -> None:
        """Close a copy-on-write view that `freeze` returned."""
        self.saved.remove(saved)

    def index_in(self, saved: Saved, name: str) -> int:
        """Return the revision of the last change below the directory `name`, as of `saved`.

        `saved` is a point-in-time view that `freeze` returned. The directory must have existed when
        `freeze` was called.
        """
        number = self._numbers[name]
        return saved.revisions.get(number, self.revisions[number])

    # --- internals

    def _make(self, name: str) -> int:
        """Add the directory `name` and its missing ancestors; return its number."""
        above = name[: name.rfind(self.separator, 0, -1) + 1]
        parent = self._numbers.get(above) if above else NO_DIRECTORY
        return self._add(name, self._make(above) if parent is None else parent)

    def _add(self, name: str, parent: int) -> int:
        if self._free:
            number = self._free.pop()
            self.reused += 1
            self.names[number] = name
            self.parents[number] = parent
            self.revisions[number] = self._children[number] = 0
        else:
            number = len(self.revisions)
            self.revisions.append(0)
            self.names.append(name)
            self.parents.append(parent)
            self._children.append(0)
        self._numbers[name] = number
        if parent >= 0:
            self._children[parent] += 1
        return number
