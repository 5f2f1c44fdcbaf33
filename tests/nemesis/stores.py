"""The common interface of the stores that the clients use."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager
from typing import Protocol

from tests.nemesis.history import Change


class Unsure(Exception):
    """The outcome is unknown: the write may have been applied, or may be applied later."""


class Nothing(Exception):
    """The request failed and had no effect."""


class WatchLost(Exception):
    """A watch cannot resume from its last position."""


class Held(Protocol):
    """A lock that a client holds."""

    @property
    def is_held(self) -> bool:
        """Whether the lock is still held."""

    @property
    def fencing(self) -> int:
        """The fencing token, which increases with each holder."""


class Store(Protocol):
    """A store interface. Any call may raise `Nothing`, and a write may also raise `Unsure`."""

    async def get(self, key: str) -> tuple[str, int] | None:
        """Return a key's value, and its revision."""

    async def put(self, key: str, value: str, revision: int | None = None) -> bool:
        """Write a key if it has `revision` (0 for absent); return whether it was written."""

    def lock(self, name: str, ttl: float) -> AbstractAsyncContextManager[Held]:
        """Hold a lock during a block. The block is cancelled if the lock is lost."""

    def watch(self, prefix: str) -> AsyncIterator[Change]:
        """Yield all changes under `prefix`, in order."""
