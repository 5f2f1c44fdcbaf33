"""Adds the updates of a client's markers to its writes; see `shoal.coordination.markers`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final

from kvstore.commands import Delete, Put
from shoal.coordination.backend import Backend
from shoal.coordination.errors import NoSpace
from shoal.coordination.markers import Marker
from shoal.errors import ShoalError
from shoal.etcd_api import pb
from shoal.remote.etcd import requests
from shoal.remote.etcd.endpoints import DELETE, PUT, RANGE, TXN, Method
from shoal.remote.etcd.transport import RpcError

LOGGER = logging.getLogger("shoal.remote")

_FIELDS: Final = {PUT: "put", DELETE: "delete_range"}


class MarkingWriter:
    """Sends writes through `call`, which may change the request."""

    def __init__(self, store: Backend, call: Callable[..., Awaitable[Any]]) -> None:
        self._store = store
        self._call = call
        self._send = partial(call, is_repeatable=False)
        self._has_warned = False

    async def write(self, method: Method, request: Any, command: object) -> Any:
        """Send the request that was built from `command`, and return its response."""
        markers = self._store.markers.open
        if not markers or _changes_a_claim(command, markers):
            return await self._send(method, request)
        txn = _as_txn(method, request)
        try:
            response = await self._send_marked(txn, markers)
        except RpcError:  # the updates may have exceeded one of etcd's limits
            pass
        except NoSpace:
            if any(isinstance(each, Put) for each in requests.walk(command)):
                raise  # etcd accepts only deletions above its quota
        else:
            if method is TXN:
                return response
            own = getattr(response.responses[0], f"response_{_FIELDS[method]}")
            own.header.CopyFrom(response.header)
            return own
        response = await self._send(method, request)
        await self._mark_afterwards(txn, method, response, markers)
        return response

    async def _send_marked(
        self, write: Any, markers: Sequence[Marker], *, is_repeatable: bool = False
    ) -> Any:
        txn = _as_txn(TXN, write)
        for marker in markers:
            update = requests.TxnBuilder().build(marker.update())
            for branch in (txn.success, txn.failure) if txn.compare else (txn.success,):
                branch.add(request_txn=update)
        try:
            response = await (self._call if is_repeatable else self._send)(TXN, txn)
        except (ShoalError, asyncio.CancelledError):
            for marker in markers:
                marker.is_written = True
            raise
        for marker, update in zip(markers, response.responses[-len(markers) :], strict=False):
            marker.record(version := _written_version(update))
            if version == 1 and not marker.is_open:  # the last job may have ended first
                with suppress(RpcError, ShoalError):
                    await self._send(DELETE, requests.delete_request(Delete(marker.key)))
        del response.responses[-len(markers) :]
        return response

    async def _mark_afterwards(
        self, txn: Any, method: Method, response: Any, markers: Sequence[Marker]
    ) -> None:
        """Update the markers, and then check that no restore came between the write and them."""
        revision = response.header.revision
        if method is not TXN:
            only = {f"response_{_FIELDS[method]}": response}
            response = pb.TxnResponse(succeeded=True, responses=[only])
        if (change := next(_changes(txn, response), None)) is None:
            return
        for marker in markers:
            is_intact = False
            try:
                await self._send_marked(pb.TxnRequest(), [marker], is_repeatable=True)
                is_intact = await self._is_in_history(change, revision)
            except (RpcError, ShoalError) as error:
                is_intact = "permission denied" in str(error)  # else the job could never finish
                if is_intact and not self._has_warned:
                    self._has_warned = True
                    text = "%s: cannot read back a job's write, so a restore may go undetected: %s"
                    LOGGER.warning(text, self._store.name, error)
            if not is_intact:
                marker.is_broken = True

    async def _is_in_history(self, change: Any, revision: int) -> bool:
        if change.HasField("request_put"):
            for at in 0, revision:  # the current state first, because it cannot be compacted
                read = pb.RangeRequest(key=change.request_put.key, revision=at, keys_only=True)
                found = await self._call(RANGE, read)
                if any(each.mod_revision == revision for each in found.kvs):
                    return True
            return False
        delete, counts = change.request_delete_range, []
        for at in revision - 1, revision:
            read = pb.RangeRequest(
                key=delete.key, range_end=delete.range_end, revision=at, count_only=True
            )
            counts.append((await self._call(RANGE, read)).count)
        return bool(counts[0] > counts[1])


def _as_txn(method: Method, request: Any) -> Any:
    """Return a copy of the request, as a transaction."""
    txn = pb.TxnRequest()
    if method is TXN:
        txn.CopyFrom(request)
    else:
        txn.success.add(**{f"request_{_FIELDS[method]}": request})
    return txn


def _changes(txn: Any, response: Any) -> Iterator[Any]:
    """Yield the operations that have changed a key."""
    operations = txn.success if response.succeeded else txn.failure
    for operation, result in zip(operations, response.responses, strict=False):
        if operation.HasField("request_txn"):
            yield from _changes(operation.request_txn, result.response_txn)
        elif operation.HasField("request_put") or result.response_delete_range.deleted:
            yield operation


def _written_version(update: Any) -> int | None:
    puts = update.response_txn.responses
    return puts[0].response_put.prev_kv.version + 1 if puts else None


def _changes_a_claim(command: object, markers: Sequence[Marker]) -> bool:
    return any(
        each.key[: each.key.rfind("/") + 1] in marker.claims
        for each in requests.walk(command)
        if isinstance(each, Put | Delete)
        for marker in markers
    )
