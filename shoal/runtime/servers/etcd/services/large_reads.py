"""Serves large range reads in steps, so that they do not block the event loop or Raft heartbeats.

The replica normally first runs the request with `count_only`, which checks the request and the
user's permissions. The key-value records are then selected in pages, all at the same revision.
Some reads do not use pages. Examples are a read that is not sorted by ascending key, and a read of
the current revision that has a limit. With or without pages, the selected records are normally
encoded in small batches.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from copy import deepcopy
from functools import partial
from typing import Any, Final, TypeVar

import attrs

from kvstore.dialects.etcd.keys import bounds, to_bytes
from kvstore.dialects.etcd.messages import EtcdError, RangeRequest
from kvstore.dialects.etcd.requests import sorts_first_keys_only
from kvstore.entry import KEY, Record
from kvstore.results import RangeOk
from kvstore.steps import slices
from shoal.runtime.net.turns import loop_turns
from shoal.runtime.servers.etcd.messages import pb, translation
from shoal.runtime.servers.etcd.services.backend import Backend, encoded
from shoal.runtime.servers.etcd.state.records import encode_records, field, varint
from shoal.runtime.servers.etcd.web.calls import Caller

T = TypeVar("T")

#: A range read of more than this number of keys is done in steps that yield to the event loop.
KEYS_MAX: Final = 2000

#: The number of key-value records that are processed as one batch.
SLICE: Final = 50

#: All large reads together have one share of the server's time.
_SOURCE: Final = "large reads"

#: The size of one page of a large read. Each page's key range contains this many keys at the
#: current revision; at an earlier revision, the range may contain more or fewer keys.
PAGE: Final = 2000

_RESPONSES, _RESPONSE_RANGE, _COUNT = b"\x1a", b"\x0a", b"\x20"


def is_large(backend: Backend, request: Any) -> bool:
    """Estimate whether a `RangeRequest` may have to read more than `KEYS_MAX` keys."""
    if not request.range_end or request.count_only:
        return False
    has_low_limit = 0 < request.limit <= KEYS_MAX
    if not _is_past(backend, request):
        if has_low_limit:
            return False
    elif not has_low_limit:
        return True  # the keys may have been deleted since
    if not backend.copy.read_gate.is_open:
        return True  # a large read waits for the deletion
    # At a past revision, the store reads the whole range to count the keys, whatever the limit.
    start, end = bounds(request.key, request.range_end)
    return (end is None or start < end) and backend.etcd.store.count(
        start=start, end=end
    ) > KEYS_MAX


def _is_past(backend: Backend, request: Any) -> bool:
    return bool(request.revision > 0 and request.revision != backend.etcd.revision)


async def in_slices(process: Callable[[Sequence[Record]], T], records: Sequence[Record]) -> list[T]:
    """Return the results of `process` for each `SLICE` records, and let other tasks run."""
    turns = loop_turns()
    return [await turns.call(_SOURCE, partial(process, part)) for part in slices(records, SLICE)]


async def read_range(backend: Backend, request: Any, caller: Caller) -> bytes:
    """Return the response to a `RangeRequest`, letting other tasks run during the read."""
    await (backend.until_acknowledged() if request.serializable else backend.catch_up())
    try:
        return await _read_range(backend, deepcopy(request), caller, in_pages=True)
    except EtcdError:  # the revision may have been compacted between two pages
        return await _read_range(backend, request, caller, in_pages=False)


async def _read_range(backend: Backend, request: Any, caller: Caller, *, in_pages: bool) -> bytes:
    def begin() -> tuple[bytes, _Deferred | None]:
        deferred = _defer(backend, request, in_pages=in_pages)
        return backend.read_now("Range", encoded(request), caller), deferred and deferred.begin()

    response, deferred = await backend.node.in_turn(_SOURCE, begin)
    return response if deferred is None else response + await deferred.encode()


async def read_txn(
    backend: Backend, method: str, request: Any, caller: Caller, *, is_local: bool
) -> bytes:
    """Return the response to a `TxnRequest` that only reads."""
    await (backend.until_acknowledged() if is_local else backend.catch_up())
    try:
        return await _read_txn(backend, method, deepcopy(request), caller, in_pages=True)
    except EtcdError:  # the revision may have been compacted between two pages
        return await _read_txn(backend, method, request, caller, in_pages=False)


async def _read_txn(
    backend: Backend, method: str, request: Any, caller: Caller, *, in_pages: bool
) -> bytes:
    def begin() -> tuple[Any, list[_Deferred | None]]:
        branches = [
            [_defer(backend, op.request_range, in_pages=in_pages) for op in operations]
            for operations in (request.failure, request.success)
        ]
        response = pb.TxnResponse.FromString(backend.read_now(method, encoded(request), caller))
        return response, [each and each.begin() for each in branches[response.succeeded]]

    response, reads = await backend.node.in_turn(_SOURCE, begin)
    parts = [encoded(each.response_range) for each in response.responses]
    for number, each in enumerate(reads):
        parts[number] += await each.encode() if each else b""
    response.ClearField("responses")
    fields = (field(_RESPONSES, field(_RESPONSE_RANGE, part)) for part in parts)
    return b"".join((encoded(response), *fields))


async def pages(backend: Backend, request: RangeRequest) -> AsyncIterator[RangeOk]:
    """Read a key range page by page in key order, and let other tasks run between the pages.

    The request must specify a revision and a non-empty key range. The request must not set a limit.

    Raises:
        EtcdError: The revision is in the future, or is compacted before the last page is read.
    """

    def select(key: bytes) -> tuple[RangeOk, bytes | None]:
        start, end = bounds(key, request.range_end)
        ahead = backend.etcd.store.range(start=start, end=end, limit=PAGE + 1).records
        following = to_bytes(ahead[-1][KEY]) if len(ahead) > PAGE else None
        page = attrs.evolve(request, key=key, range_end=following or request.range_end)
        return backend.etcd.select(page), following

    key: bytes | None = request.key
    while key is not None:
        found, key = await backend.node.in_turn(_SOURCE, partial(select, key))
        yield found
        await asyncio.sleep(0)


class _Deferred:
    """Selects and encodes the key-value pairs of a large range read.

    This is the second step of the read. In the first step, the caller runs the same request with
    `count_only`, to validate the request and the user's permissions.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
        request: The range request, which must specify a revision if `in_pages` is true.
        in_pages: Whether to read the key-value pairs from the store one page at a time, instead of
            all in one call.
    """

    def __init__(self, backend: Backend, request: RangeRequest, *, in_pages: bool) -> None:
        self._backend = backend
        self._request = attrs.evolve(request, keys_only=False)
        self._keys_only = request.keys_only
        self._in_pages = in_pages
        self._found: RangeOk | None = None

    def begin(self) -> _Deferred:
        """Select all records now, unless they are read in pages; return `self`.

        The caller first runs the same request with `count_only`, and must then call this method
        without yielding to the event loop. Otherwise the store could change between the count and
        the selection.
        """
        if not self._in_pages:
            self._found = self._backend.etcd.select(self._request)
        return self

    async def encode(self) -> bytes:
        """Return the encoded `RangeResponse` fields `kvs` and `more`.

        The caller has already run the request with `count_only`, which produced a response without
        keys. The caller appends the returned bytes to that response. If the records are read in
        pages, the bytes also contain a new `count`. The new `count` takes effect because a protobuf
        parser keeps a field's last value.
        """
        records: list[Record] = []
        if self._found is None:
            limit, count = self._request.limit, 0
            async for page in pages(self._backend, attrs.evolve(self._request, limit=0)):
                count += page.count
                if not 0 < limit < len(records):
                    records += page.records
            if more := 0 < limit < len(records):
                del records[limit:]
            tail = _COUNT + varint(count)  # a protobuf parser keeps a field's last value
        else:
            records, more, tail = list(self._found.records), self._found.more, b""
        parts = await in_slices(partial(encode_records, keys_only=self._keys_only), records)
        return b"".join((*parts, encoded(pb.RangeResponse(more=more)), tail))


def _defer(backend: Backend, request: Any, *, in_pages: bool) -> _Deferred | None:
    """Split a range request into a count-only request and a later read of the keys.

    Set `count_only` in `request`, and return the `_Deferred` that reads the keys. A request is not
    split if it is already count-only, or if etcd would apply its `limit` before sorting the keys
    (see `sorts_first_keys_only`). For such a request, return None and leave `request` unchanged.
    """
    wanted = translation.range_request(request)
    if wanted.count_only or sorts_first_keys_only(wanted):
        return None
    request.count_only = True
    start, end = bounds(wanted.key, wanted.range_end)
    in_pages = (
        in_pages
        and wanted.sort_target == "KEY"
        and wanted.sort_order != "DESCEND"
        and (wanted.limit <= 0 or _is_past(backend, request))
        and bool(wanted.range_end)
        and (end is None or start < end)
    )
    if in_pages:
        request.revision = 0  # counting the keys of a past revision would read all of them
        if wanted.revision <= 0:
            wanted = attrs.evolve(wanted, revision=backend.etcd.revision)
    return _Deferred(backend, wanted, in_pages=in_pages)
