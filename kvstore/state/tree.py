"""The store's key space: the current record of every key, in key order, and the change history.

This module holds the records by key, the order of live keys, and tombstones for the deletions in
the history. Every change to a key is appended to the history. The change also updates the
last-change revision of the key's ancestor directories (key prefixes such as `jobs/`). The
tree contains no command logic, and is independent of sessions, quotas and permissions.

A dict serves point reads, and a separate sorted list holds the live keys. This combination was the
fastest of the benchmarked data structures, because only creations and deletions update the sorted
list.
"""

from __future__ import annotations

from itertools import count, repeat

from kvstore.change import CHANGED_KEY, NEW, NO_LINK, REVISION, Change
from kvstore.entry import DIRECTORY, KEY, MOD_REVISION, SEQUENCE, VALUE, LockAndTtl, Record
from kvstore.keys import HIDDEN, VISIBLE, prefix_end
from kvstore.state.directories import Directories, directory_of
from kvstore.state.history import FREED_MAX, History
from kvstore.state.ordered import OrderedKeys
from kvstore.state.past_keys import PastKeys
from kvstore.state.quotas import key_size


class Records(dict[str, Record]):
    """Records by key: a dict that the garbage collector always tracks.

    A plain dict would cause long pauses, because the collector stops tracking a plain dict that
    contains only atomic values. At the next write, the collector resumes tracking and puts the dict
    in the youngest generation. The next collection then visits every entry in the middle of a
    command, which takes 20 ms for a million entries.
    """

    __slots__ = ()


class Tree:
    """The records of all keys, with the sorted key list, tombstones and change history.

    Attributes:
        tombstones: Maps each deleted key to the position of its deletion in the history (a sequence
            number). A tombstone is dropped when the key is created again, or when the deletion is
            removed from the history after compaction.
        deleted_keys: The keys of `tombstones`, in order.
        history: All changes after the oldest readable revision (`history.floor`).
        directories: The revision of the last change below each directory. A directory is a key
            prefix that ends with a separator, such as `web/`.
        revision: The revision of the last change to any key, or 0 if no key has changed yet.
    """

    def __init__(self, history: History, directories: Directories) -> None:
        self.records = Records()
        self.keys: OrderedKeys = OrderedKeys()
        self.tombstones: dict[str, int] = {}
        self.deleted_keys: OrderedKeys = OrderedKeys()
        self.history = history
        self.directories = directories
        self.revision = 0
        # The changes that `visible_revision` has examined, and the last visible one among them.
        self._visible = 0, NO_LINK

    # --- changes

    def update(
        self,
        index: int,
        old: Record,
        value: bytes,
        flags: int,
        lock_and_ttl: LockAndTtl | None,
        cause: int,
    ) -> Record:
        """Replace `old` with a new record whose revision is `index`; return the new record.

        Complexity: O(number of directory levels in the key).
        """
        history = self.history
        sequence = history.sequence
        history.sequence = sequence + 1
        key, _, _, created, _, version, _, _, directory = old
        new = (key, value, flags, created, index, version + 1, lock_and_ttl, sequence, directory)
        self.records[key] = new
        history.changes.append((index, key, new, old, cause, NO_LINK))
        self.revision = index
        # This inlines `Directories.touch`, because most commands take this path.
        directories = self.directories
        if directories.saved:
            directories.save(directory)
        revisions, parents = directories.revisions, directories.parents
        while directory >= 0:
            revisions[directory] = index
            directory = parents[directory]
        return new

    def create(
        self,
        index: int,
        key: str,
        value: bytes,
        flags: int,
        lock_and_ttl: LockAndTtl | None,
        cause: int,
    ) -> Record:
        """Create a key, and return the key's record.

        `index` is the revision of this change. Complexity: O(log n).
        """
        history = self.history
        sequence = history.sequence
        history.sequence = sequence + 1
        directories = self.directories
        directory = directories.number(key)
        new = (key, value, flags, index, index, 1, lock_and_ttl, sequence, directory)
        self.records[key] = new
        self.keys.add(key)
        link = NO_LINK
        if key in self.tombstones:
            link = self.tombstones.pop(key)
            self.deleted_keys.remove(key)
        history.changes.append((index, key, new, None, cause, link))
        self.revision = index
        if directories.saved:
            directories.save(directory)
        revisions, parents = directories.revisions, directories.parents
        while directory >= 0:
            revisions[directory] = index
            directory = parents[directory]
        return new

    def delete(self, index: int, old: Record, cause: int) -> None:
        """Remove an existing key. Complexity: O(log n)."""
        key = old[KEY]
        del self.records[key]
        self.keys.remove(key)
        history = self.history
        sequence = history.sequence
        history.sequence = sequence + 1
        history.changes.append((index, key, None, old, cause, NO_LINK))
        self.tombstones[key] = sequence
        self.deleted_keys.add(key)
        self.directories.touch(old[DIRECTORY], index)
        self.revision = index

    def delete_all(self, index: int, keys: list[str], cause: int) -> list[Record]:
        """Remove existing sorted keys, faster than `delete` would; return their records."""
        history = self.history
        olds = list(map(self.records.pop, keys))
        self.keys.remove_all(keys)
        self.deleted_keys.add_all(keys)
        self.tombstones.update(zip(keys, count(history.sequence)))
        history.changes += zip(
            repeat(index), keys, repeat(None), olds, repeat(cause), repeat(NO_LINK)
        )
        history.sequence += len(keys)
        for directory in {old[DIRECTORY] for old in olds}:
            self.directories.touch(directory, index)
        self.revision = index
        return olds

    def commit(
        self, index: int, key: str, new: Record | None, old: Record | None, cause: int
    ) -> None:
        """Add one change to the history: the net effect of a transaction on `key`.

        For a creation, the caller must already have added the key to `self.keys`. For a deletion,
        the caller must already have removed the key from `self.keys` and `self.records`.
        """
        history = self.history
        sequence = history.sequence
        history.sequence = sequence + 1
        link = NO_LINK
        if new is None:
            assert old is not None
            directory = old[DIRECTORY]
            self.tombstones[key] = sequence
            self.deleted_keys.add(key)
        else:
            directory = self.directories.number(key) if old is None else old[DIRECTORY]
            new = new[:SEQUENCE] + (sequence, directory)  # noqa: RUF005 (faster than unpacking)
            self.records[key] = new
            if old is None and key in self.tombstones:
                link = self.tombstones.pop(key)
                self.deleted_keys.remove(key)
        history.changes.append((index, key, new, old, cause, link))
        self.directories.touch(directory, index)
        self.revision = index

    def replay(self, change: Change) -> None:
        """Apply a change that another replica made."""
        revision, key, new, _, cause, _ = change
        old = self.records.get(key)
        if new is None:
            del self.records[key]
            self.keys.remove(key)
        elif old is None:
            self.keys.add(key)
        self.commit(revision, key, new, old, cause)

    def change_separator(self, separator: str) -> None:
        """Replace `directories` with a new table that splits keys at `separator`.

        The tree must have no keys, and the whole history must be compacted. An open `View` keeps
        using the previous table.

        Complexity: O(t log t) for the t tombstones that have not been freed yet.
        """
        self.directories = directories = Directories(separator)
        # Every tombstone has its directories in the table until `_forget` removes the tombstone.
        for sequence in sorted(self.tombstones.values()):
            change = self.history.at(sequence)
            directories.touch(directories.number(change[CHANGED_KEY]), change[REVISION])

    def free_changes(self, limit: int | None = None) -> list[Change]:
        """Remove at most `limit` (by default `FREED_MAX`) compacted changes, and return them.

        A change is kept while an open `View`, such as an export in progress, still needs the
        change.

        Complexity: O(limit log n).
        """
        history = self.history
        to = min(history.free_to, history.freed + (FREED_MAX if limit is None else limit))
        first = history.freed
        freed = history.free(to)
        tombstones = self.tombstones
        for sequence, change in enumerate(freed, first):
            if change[NEW] is None and tombstones.get(change[CHANGED_KEY]) == sequence:
                self._forget(change[CHANGED_KEY])
        return freed

    def _forget(self, key: str) -> None:
        """Remove a deleted key's tombstone, and stop tracking its empty ancestor directories.

        A directory is kept until the last tombstone below the directory is removed, because an open
        `View` may still export a directory whose keys were all deleted and compacted.
        """
        del self.tombstones[key]
        self.deleted_keys.remove(key)
        floor = self.history.floor
        for name in self.directories.above(key):
            if (self.directories.index(name) or 0) > floor:
                return
            end = prefix_end(name)
            is_used = self.keys.has(name, end) or self.deleted_keys.has(name, end)
            if is_used or not self.directories.release(name, floor):
                return

    # --- queries

    def weigh(self, prefix: str) -> tuple[int, int]:
        """Return the number of keys under a prefix, and the total bytes of those keys and values.

        Complexity: O(keys under the prefix).
        """
        records = self.records
        keys = self.keys.between(prefix, prefix_end(prefix))
        return len(keys), sum(key_size(key) + len(records[key][VALUE]) for key in keys)

    def past(self, key: str, revision: int) -> Record | None:
        """Return the record that a key had at `revision`, or None if the key was absent.

        Complexity: O(changes to the key since `revision`).
        """
        record = self.records.get(key)
        link = self.tombstones.get(key, NO_LINK) if record is None else NO_LINK
        return self.history.past(record, link, revision)

    def index_of(self, key: str) -> int:
        """Return the revision at which a key was last written or deleted.

        If the key is absent and the uncompacted history contains no deletion of the key, the exact
        revision is unknown. The result is then the lower of two revisions: the oldest readable
        revision (`history.floor`), and the revision of the last change to any key under the key's
        directory. For example, the directory of "web/port" is "web/".
        """
        record = self.records.get(key)
        if record is not None:
            return record[MOD_REVISION]
        sequence = self.tombstones.get(key, NO_LINK)
        if sequence >= self.history.floor_sequence:
            return self.history.at(sequence)[REVISION]
        return min(self.history.floor, self.index_below(self.directories.indexed(key)))

    def index_below(self, name: str) -> int:
        """Return the revision of the last change to any key below the directory `name`.

        `name` must be a directory that is nested at most `LEVELS_MAX` levels deep, or "" for the
        whole tree. The result for "" is `visible_revision()`.

        If a directory is empty and its history was compacted, its last change is unknown. The
        method then returns the result for the parent directory, capped at the oldest readable
        revision (`history.floor`). For a given `name`, the result never decreases over time. While
        a directory other than "" has keys, only changes below the directory increase the result.
        """
        floor = self.history.floor
        index = self.directories.index(name)
        if index is not None and floor < index <= self.revision:
            return index
        bound = self.revision + 1
        hidden = name.startswith(HIDDEN)
        while name:
            index = self.directories.index(name)
            if index is not None and (index > floor or self.keys.has(name, prefix_end(name))):
                return min(index, bound)
            bound = floor
            name = directory_of(name[:-1], self.directories.separator)
        return min(self.revision if hidden else self.visible_revision(), bound)

    def visible_revision(self) -> int:
        """Return the revision of the last change, ignoring hidden keys (which begin with NUL).

        If the uncompacted history contains only changes to hidden keys, the result is the oldest
        readable revision (`history.floor`). If the history is empty, the result is the revision of
        the last change, even if that change was to a hidden key. The key that consists only of
        U+0001 is treated as hidden here. Complexity: O(changes to hidden keys since the last call).
        """
        history = self.history
        (examined, found), end = self._visible, history.sequence
        for sequence in range(end - 1, max(examined, history.floor_sequence) - 1, -1):
            # This comparison also skips the visible key "\x01". Do not change it to `>=` without a
            # new feature level, because the revision is part of a transaction's replicated result.
            if history.at(sequence)[CHANGED_KEY] > VISIBLE:
                found = sequence
                break
        self._visible = end, found
        if found >= history.floor_sequence:
            return history.at(found)[REVISION]
        return history.floor if len(history) else self.revision

    def index_between(self, low: str, high: str | None, directory: str) -> int:
        """Return the revision of the last change in a key range, based on the retained history.

        Compaction may have removed a deletion in the range, so the result is never less than the
        newest revision that such a deletion could have. `directory` must contain the whole range,
        and have at most `LEVELS_MAX` levels.

        Complexity: O(keys in the range).
        """
        records, tombstones, history = self.records, self.tombstones, self.history
        index = min(history.floor, self.index_below(directory))
        for key in self.keys.between(low, high):
            index = max(index, records[key][MOD_REVISION])
        for key in self.deleted_keys.between(low, high):
            if tombstones[key] >= history.floor_sequence:
                index = max(index, history.at(tombstones[key])[REVISION])
        return index

    def past_keys(self, low: str, high: str | None, revision: int) -> OrderedKeys | PastKeys:
        """Return a set that has the keys of `revision` within [`low`, `high`).

        Complexity: O(changes since `revision`), or O(keys in the range) if they are much fewer.
        """
        first = self.history.first_after(revision)
        few = (self.history.sequence - first) // 4  # Tracing a key costs as much as four changes.
        keys = self.keys.between(low, high, few) + self.deleted_keys.between(low, high, few)
        if len(keys) < few:
            return OrderedKeys(key for key in keys if self.past(key, revision) is not None)
        return PastKeys(self.keys, self.history.since(first))

    def deleted_between(self, low: str, high: str | None, since: int) -> list[tuple[str, int]]:
        """Return (key, deletion revision) for the keys in a range that were deleted after `since`.

        Compacted deletions and recreated keys are omitted. The pairs are in key order.

        Complexity: O(tombstones in the range).
        """
        first = self.history.first_after(max(since, self.history.floor))
        tombstones, at = self.tombstones, self.history.at
        deleted_keys = self.deleted_keys.between(low, high)
        return [
            (key, at(tombstones[key])[REVISION]) for key in deleted_keys if tombstones[key] >= first
        ]
