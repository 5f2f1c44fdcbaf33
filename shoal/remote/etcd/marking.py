"""Adds the updates of a client's markers to its writes; see `shoal.coordination.markers`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

from kvstore.commands import Delete, Put
from shoal.coordination.backend import Backend
from shoal.coordination.errors import NoSpace
from shoal.coordination.markers import Marker
from shoal.errors import ShoalError
from shoal.etcd_api import pb
from shoal.remote.etcd import requests
from shoal.remote.etcd.endpoints import DELETE, PUT, TXN, Method
from shoal.remote.etcd.transport import RpcError

LOGGER = logging.getLogger("shoal.remote")


class MarkingWriter:
    """Sends writes through `send`, which applies a request at most once and may change it."""

    def __init__(self, store: Backend, send: Callable[[Method, Any], Awaitable[Any]]) -> None:
        self._store = store
        self._send = send
        self._has_warned = False

    async def write(self, method: Method, request: Any, command: object) -> Any:
        """Send the request that was built from `command`, and return its response."""
        markers = self._store.markers.open
        if not markers or _changes_a_claim(command, markers):
            return await self._send(method, request)
        try:
            return await self._send_marked(method, request, markers)
        except RpcError:  # the updates may have exceeded one of etcd's limits
            pass
        except NoSpace:
            if any(isinstance(each, Put) for each in requests.walk(command)):
                raise  # etcd accepts only deletions above its quota
        response = await self._send(method, request)
        for marker in markers:
            await self._update_separately(marker)
        return response

    async def _send_marked(self, method: Method, request: Any, markers: Sequence[Marker]) -> Any:
        txn = pb.TxnRequest()
        if method is TXN:
            txn.CopyFrom(request)
        else:
            txn.success.add(**{"request_put" if method is PUT else "request_delete_range": request})
        for marker in markers:
            update = requests.TxnBuilder().build(marker.update())
            for branch in (txn.success, txn.failure) if txn.compare else (txn.success,):
                branch.add(request_txn=update)
        try:
            response = await self._send(TXN, txn)
        except (ShoalError, asyncio.CancelledError):
            for marker in markers:
                marker.is_written = True
            raise
        for marker, update in zip(markers, response.responses[-len(markers) :], strict=False):
            marker.record(version := _written_version(update))
            if version == 1 and not marker.is_open:  # the last job may have ended first
                with suppress(RpcError, ShoalError):
                    await self._send(DELETE, requests.delete_request(Delete(marker.key)))
        if method is TXN:
            del response.responses[-len(markers) :]
            return response
        first = response.responses[0]
        own = first.response_put if method is PUT else first.response_delete_range
        own.header.CopyFrom(response.header)
        return own

    async def _update_separately(self, marker: Marker) -> None:
        try:
            await self._send_marked(TXN, pb.TxnRequest(), [marker])
        except ShoalError:
            marker.is_broken = True  # a restore may be the cause
        except RpcError as error:
            if not self._has_warned and "lease not found" not in error.text:
                self._has_warned = True
                LOGGER.warning(
                    "%s: cannot write %r (%s), so a restore may undo a job's writes undetected",
                    self._store.name,
                    marker.key,
                    error.text,
                )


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
