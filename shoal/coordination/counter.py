"""Implements counters with compare-and-swap transactions.

Each attempt to increment a counter is an ordinary transaction, so the attempt works on etcd as well
as on a Shoal store. The transaction has two conditions. The first checks that the counter has the
expected value. The second, `owner != "shoal increment by N"`, is always true. Its only purpose is
to mark the transaction as an increment by N, so that a Shoal leader can recognise the increment.
The leader predicts the counter's value after the preceding log entries, and rewrites the attempt to
expect that value. On a Shoal store, concurrent attempts therefore normally succeed without a retry.
"""

from __future__ import annotations

import asyncio
import re
from random import SystemRandom
from typing import Final

from kvstore.commands import Check, Get, Put, Txn
from kvstore.results import GetOk, PutOk, TxnOk
from shoal.coordination.backend import Backend, expect

#: The prefix of the operand in the condition that marks a transaction as an increment. The rest of
#: the operand is the amount to add.
MARK: Final = "shoal increment by "

#: The base and the maximum, in seconds, of the exponential backoff after a failed compare-and-swap.
#: The delay is a random time up to the current backoff. The first retry has no delay.
_BACKOFF: Final = (0.002, 0.25)

_NUMBER: Final = re.compile(rb"\s*[-+]?[0-9]{1,19}\s*")


def added(value: bytes | None, by: int) -> bytes:
    """Return the value of a counter after an increment. `value` is None for a missing key.

    >>> added(None, 1), added(b"41", -50)
    (b'1', b'-9')
    """
    if value is not None and not _NUMBER.fullmatch(value):
        raise ValueError(f"the value of the counter is not a whole number: {value[:40]!r}")
    total = int(value or 0) + by
    if not -(2**63) <= total < 2**63:
        raise ValueError(f"the counter's new value {total} does not fit into 64 bits (signed)")
    return b"%d" % total


def attempt(key: str, value: bytes | None, by: int) -> Txn:
    """Return a compare-and-swap transaction that adds `by` to the counter stored at `key`.

    `value` is the expected current value, or None if the key must not exist. If the comparison
    fails, the transaction reads the counter instead.
    """
    is_unchanged = Check(key, operand=False) if value is None else Check(key, "value", "=", value)
    mark = Check(key, "owner", "!=", f"{MARK}{by}")
    return Txn((is_unchanged, mark), (Put(key, added(value, by)),), (Get(key),))


async def increment(store: Backend, key: str, by: int) -> int:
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
