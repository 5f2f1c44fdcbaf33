"""The common interface of the stores that the clients use."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from tests.nemesis.history import Change


class Unsure(Exception):
    """A write may have happened, or may still."""


class Nothing(Exception):
    """Nothing happened."""


class WatchLost(Exception):
    """A watch can't go on where it was."""


class Held(Protocol):
    """A lock that a client has."""

    @property
    def is_held(self) -> bool:
        """Whether it is still held."""

    @property
    def fencing(self) -> int:
        """A number that grows from holder to holder."""


class Store(Protocol):
    """A store. Every call raises `Nothing`, and one that writes `Unsure`."""

    async def get(self, key: str) -> tuple[str, int] | None:
        """Return a key's value, and its revision."""

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """Write a key, if it has this revision (0: if it is absent); return whether it had."""

    def lock(self, name: str, ttl: float) -> AbstractAsyncContextManager[Held]:
        """Hold a lock during a block, which is cancelled if it is lost."""

    def watch(self, prefix: str) -> AsyncIterator[Change]:
        """Return all changes of some keys, in order."""
