"""Orders the changes of one token, although `SetToken` has no condition.

A client reads a token and then writes it. If it is paused in between, its write could undo a
revocation, or replace a secret that another client has returned. A lock cannot prevent that,
because the write may arrive after the hold has ended.

So a writer first *announces* the hash that it will write, in a hidden key, and deletes the key once
its write cannot arrive any more. Other clients wait for that briefly. Then they *bar* the secret:
they give it to an expired token without rights. No two tokens may share a secret, so the store
itself refuses the late write.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from typing import Final
from uuid import uuid4

from kvstore.acl.rules import Token
from kvstore.commands import Delete, Put, Range, SetToken, Txn
from kvstore.durations import Milliseconds
from kvstore.entry import Entry
from kvstore.results import RangeOk, TxnOk
from shoal.base import timeouts
from shoal.coordination.backends.backend import Backend, expect, one_key
from shoal.drivers.http.wire.tokens import BARRED
from shoal.errors import ShoalError

#: The `flags` of an announcement for which no client waits any more.
_OVERDUE: Final = 1
#: The most seconds for the deletion of an announcement.
_CLEANUP_TIME: Final = 5.0


class Announcements:
    """The announcements for one token's name."""

    def __init__(self, store: Backend, name: str) -> None:
        self._store = store
        # No recipe's keys have this form, so no team's prefix covers them.
        self._prefix = f"\0shoal/token-changes/{_digest(name)}/"
        self._own = self._prefix + uuid4().hex

    async def read(self) -> list[Entry]:
        """Return them in the order of their arrival."""
        found = await self._store.read(Range(self._prefix, sort="create"))
        return [*found.entries] if isinstance(found, RangeOk) else []

    async def add(self, hashed: str, ttl: Milliseconds | None = None) -> list[Entry]:
        """Announce a write, and return the earlier announcements."""
        both = Put(self._own, hashed.encode(), ttl=ttl), Range(self._prefix, sort="create")
        _, found = expect(await self._store.write(Txn(then=both)), TxnOk).results
        return [*expect(found, RangeOk).entries[:-1]]

    async def withdraw(self) -> None:
        """Delete this client's announcement. A failure must not cost the caller its secret."""
        with suppress(ShoalError, TimeoutError):
            async with timeouts.timeout(_CLEANUP_TIME):
                await self._store.write(Delete(self._own))

    async def outlast(self, others: list[Entry], seconds: float) -> list[Entry]:
        """Wait until `others` are withdrawn, and return those that remain after `seconds`."""
        with suppress(TimeoutError):
            async with timeouts.timeout(seconds):
                while awaited := [it for it in others if it.flags != _OVERDUE]:
                    last = awaited[-1]
                    await self._store.wait_for_change(one_key(last.key), last.mod_revision, seconds)
                    keys = {it.key for it in others}
                    others = [it for it in await self.read() if it.key in keys]
        return others

    async def give_up_on(self, others: Iterable[Entry]) -> list[str]:
        """Spare later clients the wait for these writes, and return the newly overdue hashes."""
        awaited = [it for it in others if it.flags != _OVERDUE]
        for each in awaited:
            await self._store.write(Put(each.key, flags=_OVERDUE, keep_value=True))
        return [it.value.decode() for it in awaited]

    async def bar(self, others: list[Entry]) -> None:
        """Make the store refuse these writes. That fails for one that has been applied."""
        for hashed in dict.fromkeys(it.value for it in others if it.value):
            secret = hashed.decode()
            if await self._store.write(SetToken(Token(barring(secret), secret, expires=0))):
                for_it = (it.key for it in others if it.value == hashed)
                await asyncio.gather(*(self._store.write(Delete(key)) for key in for_it))


def barring(hashed: str) -> str:
    """Return the name of the token that bars a secret."""
    return BARRED + _digest(hashed)


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]
