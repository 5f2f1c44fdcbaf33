"""The methods for the store: the same on a node and on a client."""

from __future__ import annotations

from collections.abc import Container, Sequence

from attrs import evolve

from kvstore.commands import Check, Delete, DeleteRange, Get, Keys, Operation, Put, Range, Txn
from kvstore.entry import Entry
from kvstore.keys import prefix_end
from kvstore.results import DeleteOk, GetOk, KeysOk, PutOk, TxnOk
from shoal.coordination.lock import Lock
from shoal.coordination.store import StoreAccess, expect
from shoal.coordination.watch import Watch
from shoal.parsing.durations import milliseconds


class KeyValueAPI(StoreAccess):
    """The replicated store, as an application uses it.

    Every call finds the leader by itself, waits while there is none, and is executed once. A call
    that writes raises `StoreRefused` if the store refuses it, and `OutcomeUnknown` if no answer
    came in time. A call can be cancelled at any time, also by `asyncio.timeout`.
    """

    # --- keys

    async def get(self, key: str, *, stale: bool = False) -> Entry | None:
        """Return a key's entry, with `value`, `mod_revision` and more; None without the key."""
        return expect(await self.read(Get(key), stale=stale), GetOk).entry

    async def put(
        self,
        key: str,
        value: bytes,
        *,
        if_revision: int | None = None,
        ttl: float | None = None,
    ) -> Entry:
        """Write a key, and return its new entry.

        Args:
            key: The key.
            value: Its value.
            if_revision: Write only if the key's `mod_revision` is this; 0 if it must not exist. Of
                those who write with the same one, one wins, also if it writes what is there.
            ttl: Seconds after which the key is deleted unless it is written again.

        Raises:
            Conflict: The key has another revision.
        """
        _check_value(value)
        life = None if ttl is None else milliseconds("ttl", ttl)
        command = Put(key, value, cas=if_revision, ttl=life, force=if_revision is not None)
        return expect(await self.execute(command), PutOk).entry

    async def delete(self, key: str, *, if_revision: int | None = None) -> bool:
        """Delete a key; return whether it was there.

        Raises:
            Conflict: The key has another revision.
        """
        return expect(await self.execute(Delete(key, cas=if_revision)), DeleteOk).count > 0

    async def delete_all(self, prefix: str) -> int:
        """Delete all keys that begin with a prefix; return how many there were."""
        return expect(await self.execute(DeleteRange(prefix)), DeleteOk).count

    async def list(self, prefix: str = "", *, stale: bool = False) -> Sequence[Entry]:
        """Return all entries whose keys begin with a prefix, in the order of keys.

        All are of the same revision, however many there are.
        """
        entries, _ = await self.select(Range(prefix), stale=stale)
        return entries

    async def keys(self, prefix: str = "", *, separator: str = "") -> Sequence[str]:
        """Return the keys that begin with a prefix, in order.

        Args:
            prefix: How the keys begin.
            separator: Cut keys behind it, like the names in a directory, and list each result once.
        """
        names: list[str] = []
        after = None
        while True:
            command = Keys(prefix, separator, limit=1000, after=after)
            found = expect(await self.read(command), KeysOk)
            names += found.names
            if found.next is None:
                return names
            after = found.next

    async def transact(
        self,
        *operations: Operation,
        when: Sequence[Check] = (),
        otherwise: Sequence[Operation] = (),
    ) -> TxnOk:
        """Run operations in one step: all of them or none.

        Args:
            operations: Commands of `kvstore`, such as `Put` and `Delete`. They count time in
                milliseconds: `Put("key", b"", ttl=10_000)` is `put("key", b"", ttl=10.0)`. A `Put`
                of a key whose revision is checked makes a new one, also if it writes what is there.
            when: Checks that must all pass for `operations` to run.
            otherwise: The operations to run if a check fails.

        Returns:
            `branch` is whether the checks passed, `results` has the results of the operations.

        Raises:
            Conflict: The `cas` of an operation is not the key's revision.
        """
        checked = {check.key for check in when}
        then, other = (
            tuple(_claiming(each, checked) for each in branch) for branch in (operations, otherwise)
        )
        command = Txn(tuple(when), then, other)
        return expect(await self.execute(command), TxnOk)

    # --- watches

    def watch(self, key: str, *, after: int | None = None) -> Watch:
        """Return a key's value and then each change of it, for `async for`.

        A key that isn't there has no first value. So to wait until one that you have read is
        deleted, pass its `mod_revision` as `after`: it may be gone when the watch begins.

        Args:
            key: The key.
            after: Return only changes after this revision: the `event.revision` of an earlier one.

        Raises:
            WatchLost: The store no longer keeps all the changes since then: start a new watch.
        """
        return Watch(self, Range(start=key, end=f"{key}\0"), after)

    def watch_all(self, prefix: str = "", *, after: int | None = None) -> Watch:
        """Watch all keys that begin with a prefix; see `watch`.

        Every change comes once and in order, whichever servers fail meanwhile.
        """
        return Watch(self, Range(start=prefix, end=prefix_end(prefix)), after)

    # --- locks

    def lock(self, name: str, *, ttl: float = 5.0, value: bytes | None = None) -> Lock:
        """Return a lock for `async with`; it has one holder in the whole cluster at a time.

        If the lock is lost, the body is cancelled and the `async with` raises `LockLost`.

        Args:
            name: The key that is locked.
            ttl: Seconds after which the lock is free if its holder is gone; at least 1.
            value: The key's value while it is locked. By default a value that somebody stored there
                stays, and other locks have our name.
        """
        return Lock(self, name, ttl, value)


def _claiming(operation: Operation, checked: Container[str | None]) -> Operation:
    """Return an operation that makes a revision if it writes a key on a condition.

    Else two with the same condition would both succeed where the value stays the same.
    """
    if type(operation) is not Put or operation.force:
        return operation
    is_free = operation.cas is operation.if_version is None and operation.key not in checked
    return operation if is_free else evolve(operation, force=True)


def _check_value(value: object) -> None:
    if type(value) is not bytes:
        raise TypeError(f"a value is bytes, not {type(value).__name__}: encode it")
