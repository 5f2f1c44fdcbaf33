"""Counters, by compare-and-swap.

An attempt is an ordinary transaction, which every store can apply. It carries its increment in a
condition that always holds. A Shoal leader recognises that condition and bases the attempt on the
value that its log will have by then, so concurrent attempts do not conflict.
"""

from __future__ import annotations

import asyncio
import re
from random import SystemRandom
from typing import Final

from kvstore.commands import Check, Get, Put, Txn
from kvstore.results import GetOk, PutOk, TxnOk
from shoal.coordination.store import Store, expect

#: The operand of the marking condition begins with this text, and the increment follows.
MARK: Final = "shoal increment by "

#: The initial and the maximum random backoff after a conflict, in seconds.
_BACKOFF: Final = (0.002, 0.25)

_NUMBER: Final = re.compile(rb"\s*[-+]?[0-9]{1,19}\s*")


def added(value: bytes | None, by: int) -> bytes:
    """Return the value of a counter after an increment; None is an absent key.

    >>> added(None, 1), added(b"41", -50)
    (b'1', b'-9')
    """
    if value is not None and not _NUMBER.fullmatch(value):
        raise ValueError(f"the value of the counter is not a whole number: {value[:40]!r}")
    total = int(value or 0) + by
    if not -(2**63) <= total < 2**63:
        raise ValueError("the counter would not fit into 64 bits")
    return b"%d" % total


def attempt(key: str, value: bytes | None, by: int) -> Txn:
    """Return a transaction that increments a counter if it has this value, or else reads it."""
    is_unchanged = Check(key, operand=False) if value is None else Check(key, "value", "=", value)
    mark = Check(key, "owner", "!=", f"{MARK}{by}")
    return Txn((is_unchanged, mark), (Put(key, added(value, by)),), (Get(key),))


async def increment(store: Store, key: str, by: int) -> int:
    """Add to a counter; return its new value."""
    value, conflicts = None, 0
    while True:
        result = expect(await store.write(attempt(key, value, by)), TxnOk)
        if result.branch:
            return int(expect(result.results[0], PutOk).entry.value)
        found = expect(result.results[0], GetOk)
        if conflicts:
            longest = min(_BACKOFF[0] * 2 ** min(conflicts, 10), _BACKOFF[1])
            await asyncio.sleep(SystemRandom().uniform(0, longest))
            found = expect(await store.read(Get(key)), GetOk)
        value, conflicts = None if found.entry is None else found.entry.value, conflicts + 1
