"""The clients' store interface for `shoal.Node`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from typing import TypeVar

import shoal
from tests.nemesis.history import Change
from tests.nemesis.stores import Held, Nothing, Unsure, WatchLost

_T = TypeVar("_T")


class NodeStore:
    """The store of a running node."""

    def __init__(self, node: shoal.Node) -> None:
        self._node = node

    async def _ask(self, work: Awaitable[_T]) -> _T:
        try:
            return await work
        except shoal.OutcomeUnknown as error:
            raise Unsure from error
        except shoal.NoAnswer as error:
            raise Nothing from error

    async def get(self, key: str) -> tuple[str, int] | None:
        """See `Store`."""
        entry = await self._ask(self._node.get(key))
        return None if entry is None else (entry.value.decode(), entry.mod_revision)

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """See `Store`."""
        try:
            await self._ask(self._node.put(key, value.encode(), if_revision=revision))
        except shoal.Conflict:
            return False
        return True

    @asynccontextmanager
    async def lock(self, name: str, ttl: float) -> AsyncIterator[Held]:
        """See `Store`."""
        try:
            async with self._node.lock(name, ttl=ttl) as lock:
                yield lock
        except (shoal.LockLost, shoal.NoAnswer, shoal.OutcomeUnknown) as error:
            raise Nothing from error

    async def watch(self, prefix: str) -> AsyncIterator[Change]:
        """See `Store`."""
        try:
            async for event in self._node.watch_all(prefix):
                value = None if event.entry is None else event.entry.value.decode()
                yield Change(event.revision, event.key, value)
        except shoal.WatchLost as error:
            raise WatchLost from error
