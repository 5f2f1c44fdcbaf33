"""Counters: one `Increment` command where the store has it, and otherwise compare-and-swap."""

from __future__ import annotations

import asyncio
from random import SystemRandom
from typing import Final

from kvstore.applying.counters import added
from kvstore.commands import Check, Get, Increment, Put, Txn
from kvstore.refusals import Malformed, Unsupported
from kvstore.results import GetOk, PutOk, TxnOk
from shoal.coordination.backends.backend import Backend, expect

#: The longest random delays after successive conflicts, in round trips, because about one attempt
#: per round trip can succeed. A caller that has waited long retries often, so that it does not
#: starve. The sequence repeats, which limits the load of many such callers.
_BACKOFF: Final = (8, 32, 96, 96, 16, *[4] * 24)

#: The seconds to which a round trip is limited, in case it included an outage.
_ROUND_TRIP_MAX: Final = 0.1


def attempt(key: str, value: bytes | None, by: int) -> Txn:
    """Return a compare-and-swap transaction that adds `by` to the counter stored at `key`.

    `value` is the expected current value, or None if the key must not exist. If the comparison
    fails, the transaction reads the counter instead.
    """
    is_unchanged = Check(key, operand=False) if value is None else Check(key, "value", "=", value)
    return Txn((is_unchanged,), (Put(key, added(value, by)),), (Get(key),))


async def increment(store: Backend, key: str, by: int) -> int:
    """Add to a counter; return its new value."""
    if store.has_increment and -(2**63) <= by < 2**63:
        native = await store.write(Increment(key, by))
        if isinstance(native, Malformed) and native.field == "value":
            raise ValueError(native.reason)
        if not isinstance(native, Unsupported):  # otherwise store version 2 is not active yet
            return int(expect(native, PutOk, writes=True).entry.value)
    now = asyncio.get_running_loop().time
    value, conflicts, round_trip = None, 0, _ROUND_TRIP_MAX
    while True:
        began = now()
        result = expect(await store.write(attempt(key, value, by)), TxnOk, writes=True)
        if result.branch:
            return int(expect(result.results[0], PutOk).entry.value)
        found = expect(result.results[0], GetOk)
        round_trip = min(round_trip, now() - began)
        if conflicts:
            longest = round_trip * _BACKOFF[(conflicts - 1) % len(_BACKOFF)]
            await asyncio.sleep(SystemRandom().uniform(longest / 2, longest))
            found = expect(await store.read(Get(key)), GetOk)
        value, conflicts = None if found.entry is None else found.entry.value, conflicts + 1
