"""A write transaction on the replicated state.

Reads within the transaction see its pending changes, and the changes are committed atomically.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any, TypeVar

from kvstore.commands import KEEP, Command, Delete, Invalidate, Operation, Put, Txn
from kvstore.refusals import TxnFailed
from kvstore.results import AnswerTooLarge, Result, TxnOk
from kvstore.steps import Steps
from kvstore.store import Store
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.access import Access
from shoal.runtime.servers.consul.state.lookups import Lookups
from shoal.runtime.servers.consul.state.reader import Reader, Row
from shoal.runtime.servers.consul.state.tree import ROOT, Record, encode, path

T = TypeVar("T")


class Draft(Reader):
    """The replicated state as one write request sees it, including the request's pending changes.

    Args:
        store: The key-value store that holds the state.
        access: The permissions of the request.
        at: The time of the request, in seconds since 1970.
        next_index: Returns the store index (`ModifyIndex`) that the next change will have.
        apply: Applies a `kvstore` command to the store.
        keys_index: The store index of the last change to any key of the KV API.
        lookups: The store's secondary indexes; None to build new indexes.
        version: The store version in force.
    """

    def __init__(
        self,
        store: Store,
        access: Access,
        at: float,
        next_index: Callable[[], int],
        apply: Callable[[Command], Result],
        keys_index: int = 0,
        lookups: Lookups | None = None,
        version: int = 1,
    ) -> None:
        super().__init__(store, access, at, keys_index, lookups)
        self.version = version
        self._next_index = next_index
        self.apply = apply
        #: Reads a store that replaces the current one after the write, or None.
        self.replacement: Steps[Store] | None = None
        self._written: dict[str, bytes | None] = {}
        # The written keys by directory. A key stays here even if `touch` replaces its write.
        self._below: dict[str, dict[str, None]] = {}
        self._owners: dict[str, str | None] = {}
        self._changed: dict[str, None] = {}
        self._touched: dict[str, None] = {}
        self._ended: dict[str, None] = {}
        self._begun: set[tuple[str, ...]] = set()

    @property
    def index(self) -> int:
        """The `ModifyIndex` that the changed records will get when this draft is committed."""
        return self._next_index()

    # --- writing

    def put(
        self,
        record: Record,
        table: str,
        *names: str,
        owner: str | None = "",
        is_change: bool = False,
    ) -> bool:
        """Write a record; return whether the record is new or differs from the stored version.

        Args:
            record: The record.
            table: The record's table.
            names: The components of the record's primary key, such as a node name and a service ID.
            owner: The ID of the session that owns the record. The record is deleted when that
                session ends. "" keeps the current owner, and None removes it.
            is_change: Whether the record gets a new `ModifyIndex` even if its content is unchanged.
        """
        key, data = path(table, *names), encode(record)
        row = self._row(key)
        is_new = row is None or row[1] != data
        if is_new or is_change:
            self._write_row(key, data)
            if owner != "":
                self._owners[key] = owner
            if is_change:
                self._changed[key] = None
        return is_new

    def delete(self, table: str, *names: str) -> bool:
        """Delete a record; return whether the record existed."""
        key = path(table, *names)
        was_there = self._row(key) is not None
        if was_there:
            self._write_row(key, None)
        return was_there

    def touch(self, *names: str) -> None:
        """Mark a table or service as changed by this write, so that its blocking queries return.

        Call `touch(table)` for a table, or `touch(SERVICE, name)` for a service. The index of the
        table or service is set to this write's index. Two constants can be passed instead of a
        table name, and each has a separate index. `ACL` marks a possible change of permissions, and
        `VANISHED` marks that a service has lost its last instance.
        """
        key = path("changed", *names)
        self._touched[key] = None
        self._written.pop(key, None)

    def forget(self, *names: str) -> None:
        """Delete the store key that records the index of a service's last change.

        Call `forget(SERVICE, service_name)` after removing the service's last instance.
        """
        key = path("changed", *names)
        self._touched.pop(key, None)
        self._write_row(key, None)

    def begins(self, *names: str) -> bool:
        """Mark a piece of work as started; return False if the work was already started.

        Some work is needed only once per commit, even if many records change. `names` identifies
        the work, and the caller skips the work if the result is False. `commit` and `give_up` clear
        all marks.
        """
        is_first = names not in self._begun
        self._begun.add(names)
        return is_first

    def end_sessions(self, binding: str) -> None:
        """Schedule the invalidation of the sessions that depend on a node or health check.

        `binding` identifies the node or health check; create the value with `node_binding` or
        `check_binding`. `Draft.commit` invalidates the sessions after applying the draft's writes.
        """
        self._ended[binding] = None

    def commit(self, operations: Sequence[Operation] = ()) -> Sequence[Any] | TxnFailed:
        """Apply this draft's pending writes and the KV `operations` in one store transaction.

        Return the results of `operations`. If any operation is rejected, change nothing and return
        the store's `TxnFailed` result instead.

        Raises:
            ConsulError: All changes were applied, but the results are too large to return.
        """
        if not (operations or self._written or self._touched or self._ended):
            self._begun.clear()
            return ()
        writes = [self._operation(key, data) for key, data in self._written.items()]
        writes += (Put(key, force=True) for key in self._touched)
        results: Sequence[Any] | None = ()
        if writes or operations:
            done = self.apply(Txn(then=(*operations, *writes)))
            if isinstance(done, TxnFailed):
                self.give_up()
                return done
            assert isinstance(done, TxnOk | AnswerTooLarge), done
            results = None if isinstance(done, AnswerTooLarge) else done.results[: len(operations)]
        if self._ended:
            self.apply(Invalidate(tuple(self._ended)))
        self.give_up()
        if results is None:
            raise ConsulError(500, "the write was applied, but its response is too large")
        return results

    def give_up(self) -> None:
        """Discard all changes that this draft has buffered but not committed."""
        for changes in (self._written, self._owners, self._changed, self._touched, self._ended):
            changes.clear()
        self._below.clear()
        self._begun.clear()

    def _write_row(self, key: str, data: bytes | None) -> None:
        """Buffer a write of `data` to the store key `key`; None buffers a deletion."""
        self._written[key] = data
        end = key.find("/", len(ROOT))
        while end >= 0:
            self._below.setdefault(key[: end + 1], {})[key] = None
            end = key.find("/", end + 1)

    def _operation(self, key: str, data: bytes | None) -> Operation:
        if data is None:
            return Delete(key)
        return Put(key, data, owner=self._owners.get(key, KEEP), force=key in self._changed)

    # --- reading with the changes

    def has_any(self, table: str, *names: str) -> bool:
        """Return whether `table` has a record with `names` as its first primary key components.

        Pending writes and deletions are taken into account.
        """
        prefix = path(table, *names, "")
        written = self._written_below(prefix)
        if any(data is not None for data in written.values()):
            return True
        return self.store.count(prefix) > sum(self.store.get(key) is not None for key in written)

    def _written_below(self, prefix: str) -> dict[str, bytes | None]:
        """Return the pending changes to the keys under `prefix`, which must end with "/"."""
        keys = self._below.get(prefix, ())
        return {key: self._written[key] for key in keys if key in self._written}

    def _row(self, key: str) -> Row | None:
        if key not in self._written:
            return super()._row(key)
        data = self._written[key]
        return None if data is None else self._stamped(key, data)

    def _rows(self, prefix: str) -> Iterator[Row]:
        """Return the rows whose keys begin with `prefix`, including the pending changes.

        Later writes do not affect the returned iterator.
        """
        written = self._written_below(prefix)
        if not written:
            return iter([*super()._rows(prefix)])
        rows = {row[0]: row for row in super()._rows(prefix)}
        for key, data in written.items():
            rows.pop(key, None)
            if data is not None:
                rows[key] = self._stamped(key, data)
        return iter(sorted(rows.values()))

    def _keys_matching(self, text: str, table: str, *names: str) -> Iterable[str]:
        written = self._written_below(path(table, *names, ""))
        return {*super()._keys_matching(text, table, *names), *written}

    def _stamped(self, key: str, data: bytes) -> Row:
        """Return the tuple (key, value, `CreateIndex`, `ModifyIndex`) for an uncommitted write.

        Both indexes are the values that the record will have after the commit.
        """
        old = super()._row(key)
        if old is None:
            return key, data, self.index, self.index
        is_same = old[1] == data and key not in self._changed
        return key, data, old[2], old[3] if is_same else self.index
