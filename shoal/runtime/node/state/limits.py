"""The store's quota and history size, which the leader sets through the log."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from attrs import evolve, frozen

from kvstore.commands import Command, Configure, SetQuota
from kvstore.config import INTEGER_MAX

if TYPE_CHECKING:  # clients import this module, and need no store
    from kvstore.store import Store

#: The quota of a new cluster, in bytes of keys and values.
QUOTA: Final = 256 << 20

#: The default size of the history in bytes. This is part of store version 2.
HISTORY_BYTES: Final = 16 << 20

#: The size in bytes of the responses that are cached for retries. This is part of store version 2.
RESPONSE_BYTES: Final = 8 << 20

#: A store without a quota has this one, because a quota keeps count of the bytes in use.
_UNLIMITED: Final = INTEGER_MAX


@frozen
class Limits:
    """One server's settings; see `shoal.Node`. None keeps the cluster's value."""

    quota: int | None = None
    history_size: int | None = None

    def __attrs_post_init__(self) -> None:
        for name, size in (("quota", self.quota), ("history_size", self.history_size)):
            if size is not None and type(size) is not int:
                raise TypeError(f"{name} must be a whole number of bytes, not {size!r}")
            if size is not None and not 0 <= size <= INTEGER_MAX:
                raise ValueError(f"{name} must be from 0 to 2**63 - 1 bytes, not {size}")

    def commands(self, store: Store, *, is_founder: bool) -> Iterator[Command]:
        """Yield the commands that apply these settings to a store at version 2 or later."""
        if self.history_size not in (None, store.config.history_bytes):
            yield Configure(evolve(store.config, history_bytes=self.history_size))
        current = store.quota()
        max_keys, max_bytes = current or (None, None)
        if self.quota is not None:
            max_bytes = self.quota or _UNLIMITED
        elif current is None:
            max_bytes = QUOTA if is_founder or not store.revision else _UNLIMITED
        if (max_keys, max_bytes) != current:
            yield SetQuota("", max_keys, max_bytes)


@frozen
class Sizes:
    """What one server holds, in bytes.

    Attributes:
        data: The keys and values, without Shoal's internal keys.
        quota: The limit on `data`, or None.
        history: The changes that watches can resume from.
        responses: The responses that are cached for retries.
        log: The Raft log in memory.
        snapshot: The last snapshot, which is both in memory and on disk.
    """

    data: int
    quota: int | None
    history: int
    responses: int
    log: int
    snapshot: int


def quota_of(store: Store) -> int | None:
    """Return the quota in bytes, or None if the store has none."""
    _, max_bytes = store.quota() or (None, None)
    return None if max_bytes == _UNLIMITED else max_bytes
