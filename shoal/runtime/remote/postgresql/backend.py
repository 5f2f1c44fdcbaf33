"""`PostgresqlBackend`: the interface of `shoal.coordination`, on the routines of the schema."""

from __future__ import annotations

import asyncio
import select
from collections.abc import Sequence
from contextlib import suppress
from math import ceil
from typing import Any, Final
from uuid import uuid4

from attrs import evolve

from kvstore.change import Event
from kvstore.commands import ClaimFirst, Command, Operation, Put, Range, Txn
from kvstore.config import TIME_MAX
from kvstore.entry import Entry
from kvstore.lanes import common_prefix
from kvstore.refusals import Refusal
from kvstore.results import PutOk, RangeOk, Result, TxnOk
from shoal.base import timeouts
from shoal.coordination.backends.backend import Position, expect, now_ms
from shoal.coordination.errors import StoreRefused, WatchLost
from shoal.errors import Unreachable
from shoal.remote.postgresql_url import Login, PostgresqlUrl
from shoal.runtime.remote.background_store import BackgroundStore
from shoal.runtime.remote.inline import is_inline, move_to_loop
from shoal.runtime.remote.postgresql import requests, results, schema
from shoal.runtime.remote.postgresql.connection import read_options
from shoal.runtime.remote.postgresql.link import Failure
from shoal.runtime.remote.postgresql.pool import Pool
from shoal.runtime.remote.postgresql.sender import PAUSES

#: Seconds after which `open` starts no new attempt to connect.
CONNECT_TIME = 10.0

#: The size of the keys and values in one page of a listing.
PAGE_BYTES: Final = 1 << 20

#: The number of keys in one page of a listing.
PAGE_KEYS: Final = 5000


def _accepted(op: requests.Op | Refusal) -> requests.Op:
    if isinstance(op, Refusal):
        raise StoreRefused(str(op), op)
    return op


class PostgresqlBackend(BackgroundStore):
    """A client of one schema."""

    runs_inline = hasattr(select, "poll")  # on Windows, no event loop of the caller's will do
    creates_schema = True

    def __init__(self, name: str, url: PostgresqlUrl, timeout: float, login: Login) -> None:
        super().__init__(name)
        self._timeout = timeout
        self._pool = pool = Pool(self, read_options(url, login), url.schema, timeout)
        self._direct, self._shared, self._leases = pool.direct, pool.shared, pool.leases
        self._hints = pool.hints

    async def open(self) -> None:
        """Connect to the primary, and create or upgrade the schema."""
        loop, problem = asyncio.get_running_loop(), "no response in time"
        deadline = loop.time() + self._timeout
        last_attempt = loop.time() + min(self._timeout, CONNECT_TIME) - PAUSES[1]
        with suppress(TimeoutError):
            async with timeouts.timeout_at(deadline):
                while not self._pool.level:
                    try:
                        await self._pool.open(create=self.creates_schema)
                    except Failure as error:
                        problem = str(error)
                        if loop.time() > last_attempt:
                            break
                        await asyncio.sleep(PAUSES[1])
        if not self._pool.level:
            raise Unreachable(f"cannot reach a PostgreSQL primary: {problem}")
        if self.creates_schema:
            await self._pool.upgrade(deadline - loop.time())

    async def disconnect(self) -> None:
        """Close the connections, once the cancelled background tasks have stopped using them."""
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._pool.close()

    async def _call(self, op: requests.Op, *, is_write: bool) -> Any:
        self.check_running()
        if self.runs_inline and not self._is_on_engine() and self._direct.try_acquire():
            return await self._direct.call_here(op, is_write=is_write)
        await move_to_loop()
        return await self.run(self._call_shared(op, is_write))

    def _is_on_engine(self) -> bool:
        return not is_inline() and self.engine is not None and self.engine.is_here

    async def _call_shared(self, op: requests.Op, is_write: bool) -> Any:
        if is_write:
            self._hints.expect_changes()
        return await self._shared.call(op, is_write=is_write)

    async def read(
        self, command: Operation, *, stale: bool = False, actor: str | None = None
    ) -> Result:
        """Execute a read on the primary, which is never stale; see `Backend.read`."""
        del stale
        if isinstance(op := requests.encode(command, actor, is_read=True), Refusal):
            return op
        return results.decode(command, await self._call(op, is_write=False))

    async def write(self, command: Command, *, actor: str | None = None) -> Result:
        """Apply a command at most once; see `Backend.write`."""
        if isinstance(op := requests.encode(command, actor), Refusal):
            return op
        return results.decode(command, await self._call(op, is_write=True))

    async def _select(self, selection: Range, *, stale: bool) -> tuple[Sequence[Entry], int]:
        """Read a range in pages. Unlike `read`, do not count its keys, which takes linear time."""
        del stale
        is_paged = selection.sort == "key" and selection.max_bytes is None
        entries: list[Entry] = []
        page = selection
        while True:
            op = _accepted(requests.encode(page))
            op["count"] = False
            if is_paged:
                wanted = PAGE_KEYS if selection.limit is None else selection.limit - len(entries)
                op |= {"limit": min(wanted, PAGE_KEYS), "max_bytes": PAGE_BYTES}
            found = expect(results.decode(page, await self._call(op, is_write=False)), RangeOk)
            entries += found.entries
            if not is_paged or not found.more or len(entries) == selection.limit:
                return entries, found.revision
            page = evolve(page, after=found.next, revision=found.revision)

    async def select_many(
        self, selections: Sequence[Range]
    ) -> tuple[Sequence[Sequence[Entry]], int]:
        """Read selections at one revision, without counting their keys."""
        command = Txn(then=tuple(selections))
        op = _accepted(requests.encode(command))
        for step in op["steps"]:
            step["count"] = False
        done = expect(results.decode(command, await self._call(op, is_write=False)), TxnOk)
        found = [expect(each, RangeOk) for each in done.results]
        return [each.entries for each in found], found[0].revision

    async def append(self, prefix: str, value: bytes) -> str:
        """Add a key in one request, in which the database fills in the revision."""
        if self._pool.level < schema.QUEUES_LEVEL:
            return await super().append(prefix, value)
        suffix = f"-{now_ms():012x}7{uuid4().hex[13:]}"
        put = Put(f"{prefix}{0:020d}{suffix}", value)
        op = _accepted(requests.encode(put))
        op |= {"low": prefix.encode().hex(), "append": suffix.encode().hex()}
        return expect(results.decode(put, await self._call(op, is_write=True)), PutOk).entry.key

    async def claim(self, command: ClaimFirst) -> Result:
        """Apply `ClaimFirst` in one request."""
        if self._pool.level < schema.QUEUES_LEVEL:
            return await super().claim(command)
        if isinstance(op := requests.claim(command), Refusal):
            return op
        return results.claimed(command, await self._call(op, is_write=True))

    async def wait_for_free_keys(self, command: ClaimFirst, limit: int, timeout: float) -> int:
        """Count the free keys after each hint; see `Backend.wait_for_free_keys`."""
        if self._pool.level < schema.QUEUES_LEVEL:
            return await super().wait_for_free_keys(command, limit, timeout)
        return await self.run(self._wait_for_free_keys(command, limit, timeout))

    async def _wait_for_free_keys(self, command: ClaimFirst, limit: int, timeout: float) -> int:
        now = asyncio.get_running_loop().time
        began, keys = now(), requests.bounds(Range(common_prefix(command)))
        while True:
            self.check_running()
            current = evolve(command, until=command.until + int((now() - began) * 1000))
            op = _accepted(requests.claim(current)) | {"op": "free", "limit": limit}
            with self._hints.subscribe(keys["low"], keys["high"]) as changed:
                free, due = (await self._shared.call(op, is_write=False))[1]
                if free or now() >= began + timeout:
                    return int(free)
                wait = timeout if due is None else min(timeout, (due + 1 - command.until) / 1000)
                await asyncio.wait([changed], timeout=began + wait - now())
                if not changed.done() and wait == timeout:
                    return 0

    async def changes(
        self, selection: Range, after: Position, timeout: float
    ) -> tuple[Sequence[Event], Position]:
        """Wait for changes; see `Backend.changes`."""
        op = _accepted(requests.events(selection, after.revision))
        return await self.run(self._changes(op, timeout))

    async def _changes(self, op: requests.Op, timeout: float) -> tuple[Sequence[Event], Position]:
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        while True:
            self.check_running()
            with self._hints.subscribe(op["low"], op["high"]) as changed:
                status, found, *_ = await self._shared.call(op, is_write=False)
                if status != "ok":
                    raise WatchLost(requests.watch_lost(op["revision"]))
                op["revision"], rows = found
                if rows:
                    self._hints.expect_changes()
                else:
                    await asyncio.wait([changed], timeout=deadline - loop.time())
                if rows or not changed.done() or loop.time() >= deadline:
                    return [results.event(row) for row in rows], Position(op["revision"])

    @property
    def has_current_watches(self) -> bool:
        """Always true: watches read from the primary."""
        return True

    def line_prefix(self, kind: str, name: str) -> str:
        return requests.line_prefix(kind, name)

    async def wait_queue_above(self, key: str) -> str | None:
        """Tell from the key's name; see `Backend.wait_queue_above`."""
        return requests.wait_queue_above(key)

    async def open_session(self, ttl: float, name: str) -> str:
        """Grant a lease; `name` is not stored."""
        del name
        lease = uuid4().hex
        op = {"op": "grant", "id": lease.encode().hex(), "ttl": min(ceil(ttl * 1000), TIME_MAX)}
        await self._leases.call(op, is_write=True)
        return lease

    async def renew_session(self, session: str) -> bool:
        """Renew a lease; return False if it has expired or is from an earlier timeline."""
        op = {"op": "renew", "id": session.encode().hex()}
        return bool(await self._leases.call(op, is_write=True))

    async def skip_lost_revisions(self) -> None:
        """Advance the revision to the Unix time in microseconds, for `shoal kv import`."""
        await self._call({"op": "skip"}, is_write=True)

    async def mark_restored(self) -> int:
        """Do what a change of timeline does, and return the new revision."""
        return int(await self._call({"op": "restored"}, is_write=True))
