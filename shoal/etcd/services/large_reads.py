"""Reads of many keys, which are encoded in slices so that the server keeps sending heartbeats.

A read selects all of its records in one step, and so sees one revision. The replica runs the same
request with `count_only` first, which checks the request and the user's permissions.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from time import perf_counter
from typing import Any, Final

import attrs

from kvstore.dialects.etcd.keys import bounds
from kvstore.dialects.etcd.requests import sorts_first_keys_only
from kvstore.entry import Record
from kvstore.results import RangeOk
from shoal.etcd.messages import pb, translation
from shoal.etcd.services.backend import Backend, encoded
from shoal.etcd.state.records import encode_records, field
from shoal.etcd.web.calls import Caller

#: A read of more than this number of keys is handled as a large read.
KEYS_MAX: Final = 2000

#: The number of records per slice, and the seconds of work before yielding to the event loop.
SLICE, PAUSE_AFTER = 50, 0.005

_RESPONSES, _RESPONSE_RANGE = b"\x1a", b"\x0a"


def is_large(backend: Backend, request: Any) -> bool:
    """Return whether a `RangeRequest` may return many keys."""
    if not request.range_end or request.count_only or 0 < request.limit <= KEYS_MAX:
        return False
    if request.revision > 0 and request.revision != backend.etcd.revision:
        return True  # the keys may have been deleted since
    start, end = bounds(request.key, request.range_end)
    return (end is None or start < end) and backend.etcd.store.count(
        start=start, end=end
    ) > KEYS_MAX


async def slices(records: Sequence[Record]) -> AsyncIterator[Sequence[Record]]:
    """Yield records in slices, and let other tasks run in between."""
    began = perf_counter()
    for start in range(0, len(records), SLICE):
        yield records[start : start + SLICE]
        if perf_counter() - began > PAUSE_AFTER:
            await asyncio.sleep(0)
            began = perf_counter()


async def read_range(backend: Backend, request: Any, caller: Caller) -> bytes:
    """Return the response to a `RangeRequest`, encoding the keys in slices."""
    await (backend.until_acknowledged() if request.serializable else backend.catch_up())
    is_deferred = _defer(request)
    response = backend.read_now("Range", encoded(request), caller)
    return response + await _encode(*_select(backend, request)) if is_deferred else response


async def read_txn(
    backend: Backend, method: str, request: Any, caller: Caller, *, is_local: bool
) -> bytes:
    """Return the response to a `TxnRequest` that only reads."""
    await (backend.until_acknowledged() if is_local else backend.catch_up())
    branches = [
        [op.request_range if _defer(op.request_range) else None for op in operations]
        for operations in (request.failure, request.success)
    ]
    response = pb.TxnResponse.FromString(backend.read_now(method, encoded(request), caller))
    selected = [each and _select(backend, each) for each in branches[response.succeeded]]
    parts = [encoded(each.response_range) for each in response.responses]
    for number, each in enumerate(selected):
        parts[number] += await _encode(*each) if each else b""
    response.ClearField("responses")
    fields = (field(_RESPONSES, field(_RESPONSE_RANGE, part)) for part in parts)
    return b"".join((encoded(response), *fields))


def _defer(request: Any) -> bool:
    """Change a range request to `count_only` if `_select` can read the keys separately.

    Return whether the request was changed.
    """
    if request.count_only or sorts_first_keys_only(translation.range_request(request)):
        return False
    request.count_only = True
    return True


def _select(backend: Backend, request: Any) -> tuple[RangeOk, bool]:
    wanted = attrs.evolve(translation.range_request(request), count_only=False, keys_only=False)
    return backend.etcd.select(wanted), request.keys_only


async def _encode(found: RangeOk, keys_only: bool) -> bytes:
    """Return the `RangeResponse` fields that are missing from a count-only response."""
    parts = [encode_records(part, keys_only=keys_only) async for part in slices(found.records)]
    return b"".join((*parts, encoded(pb.RangeResponse(more=found.more))))
