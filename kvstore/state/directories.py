"""The prefix index: the revision of the last change below each directory.

A directory is the part of a key up to and including a separator. The index of a directory is the
revision of the last change below it. Every change to a key, including a deletion, updates the index
of all the key's ancestor directories. The index of a directory never decreases, and changes only
when a key below the directory changes. The root, "", is not stored, because its index is the
store's revision.

Each directory has a number, and each record stores its directory's number. An update therefore
walks up the tree without slicing or hashing strings. The numbers are local to the replica.

Only the first `LEVELS_MAX` levels of a key are indexed, so that a key made only of separators does
not cost quadratic space. The index of a deeper prefix is computed by scanning its keys.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final, TypeAlias

from kvstore.keys import prefix_end

NO_DIRECTORY: Final = -1

#: The saved revisions of the directories that changed after a view was opened, by number.
Saved: TypeAlias = dict[int, int]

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


class Directories:
    """Directories by name and by number.

    Attributes:
        separator: The character that ends a directory's name.
        names: The name of each directory by its number.
        reused: The number of times that a directory number has been reassigned.
        revisions: The revision of the last change below each directory, by number.
        parents: The number of each directory's parent.
        saved: For each open view, the original revisions of the directories that have changed since
            the view was opened. While a view is open, code that writes a revision without `touch`
            must call `save` first.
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
        """Return the revision of the last change under a directory; None if it is not indexed."""
        number = self._numbers.get(name)
        return None if number is None else self.revisions[number]

    def indexed(self, key: str) -> str:
        """Return the directory of a key or prefix, truncated to at most `LEVELS_MAX` levels."""
        name = directory_of(key, self.separator)
        if name.count(self.separator) <= LEVELS_MAX:
            return name
        cut = -1
        for _ in range(LEVELS_MAX):
            cut = name.index(self.separator, cut + 1)
        return name[: cut + 1]

    def enclosing(self, low: str, high: str | None) -> str:
        """Return the deepest directory that contains the whole range from `low` to `high`.

        The result is truncated to at most `LEVELS_MAX` levels.
        """
        if high is None:
            return ""
        if high.startswith(low) or prefix_end(low) == high:
            return self.indexed(low)
        return self.indexed(common_prefix(low, high))

    def above(self, key: str) -> Iterator[str]:
        """Yield the names of the indexed ancestor directories of a key, deepest first."""
        name = self.indexed(key)
        while name:
            yield name
            name = directory_of(name[:-1], self.separator)

    def number(self, key: str) -> int:
        """Return the number of a key's deepest indexed directory, creating it if necessary.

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
        """Record a change in a directory and all its ancestors. Complexity: O(depth)."""
        if self.saved:
            self.save(number)
        revisions, parents = self.revisions, self.parents
        while number >= 0:
            revisions[number] = revision
            number = parents[number]

    def assign(self, name: str, revision: int) -> None:
        """Set the revision of one directory, without updating the directory's ancestors."""
        self.revisions[self.number(name)] = revision

    def release(self, name: str, floor: int) -> bool:
        """Remove a directory if it has no subdirectories and no change after `floor`.

        The caller must ensure that the directory contains no keys.

        Returns:
            Whether the directory was removed. If so, the parent directory may be empty too.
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
        """Return whether the directories are consistent with `changes`.

        Two conditions must hold. Every directory has at least one of `changes`, directly or in a
        subdirectory. No directory has a lower revision than one of its changes or subdirectories.

        Args:
            changes: Pairs of a directory number and the revision of a change in that directory.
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
        """Save the revisions of a directory and its ancestors for the open views."""
        while number >= 0:
            for saved in self.saved:
                saved.setdefault(number, self.revisions[number])
            number = self.parents[number]

    def freeze(self) -> Saved:
        """Open a view of the current revisions; `thaw` closes the view. Complexity: O(1)."""
        saved: Saved = {}
        self.saved.append(saved)
        return saved

    def thaw(self, saved: Saved) -> None:
        """Close a view."""
        self.saved = [view for view in self.saved if view is not saved]

    def index_in(self, saved: Saved, name: str) -> int:
        """Return a directory's revision in a view. The directory must exist in the view."""
        number = self._numbers[name]
        return saved.get(number, self.revisions[number])

    # --- internals

    def _make(self, name: str) -> int:
        """Create a directory and its missing ancestors, and return its number."""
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
