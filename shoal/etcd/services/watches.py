"""The Watch service: each call is a stream of watches on the local replica."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager
from typing import Any

from kvstore.dialects.etcd.messages import (
    EtcdError,
    WatchCreateRequest,
    WatchResponse,
)
from kvstore.dialects.etcd.requests import GRPC_OVERHEAD
from kvstore.dialects.etcd.watches import WatchStream
from shoal.etcd.messages import pb
from shoal.etcd.services.backend import Backend, parsed
from shoal.etcd.state.permissions import READ
from shoal.etcd.web.calls import Exchange, Method
from shoal.etcd_api.translation import event, watch_create_request


class Watching:
    """The watch streams of one server.

    Args:
        backend: This server's access to the cluster state.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._wakeups: dict[WatchStream, asyncio.Event] = {}

    def changed(self) -> None:
        """After a change of the replica, wake the watch streams that have events to send."""
        for stream in self._backend.etcd.watched():
            if (wakeup := self._wakeups.get(stream)) is not None:
                wakeup.set()

    @property
    def stream_count(self) -> int:
        """The number of open streams."""
        return len(self._wakeups)

    async def pass_time(self, interval: float) -> None:
        """Send progress notifications to idle watches, until cancelled."""
        while True:
            await asyncio.sleep(interval)
            self._backend.etcd.pass_time(asyncio.get_running_loop().time())
            self.changed()

    @asynccontextmanager
    async def following(
        self, request: WatchCreateRequest
    ) -> AsyncIterator[Callable[[], Awaitable[WatchResponse]]]:
        """Open a watch for the server's internal use during the `with` block.

        Yield a function that returns the watch's next response.
        """
        stream, wakeup = self._backend.etcd.watch(), asyncio.Event()

        async def next_response() -> WatchResponse:
            while (response := stream.poll()) is None:
                wakeup.clear()
                await wakeup.wait()
            return response

        self._wakeups[stream] = wakeup
        try:
            stream.create(request)
            stream.poll()  # the confirmation
            yield next_response
        finally:
            del self._wakeups[stream]
            stream.close()

    def methods(self) -> Iterable[Method]:
        """Return the service's one method."""
        return [Method("/etcdserverpb.Watch/Watch", stream=self.watch)]

    async def watch(self, call: Exchange) -> None:
        """Serve a watch stream until the client cancels the call.

        The stream stays open after the client has finished sending requests.
        """
        stream, wakeup = self._backend.etcd.watch(), asyncio.Event()
        rights = _Rights(self._backend, call)
        self._wakeups[stream] = wakeup
        fragmented: set[int] = set()
        reading = asyncio.create_task(self._read(call, stream, wakeup, fragmented, rights))
        try:
            while True:
                wakeup.clear()
                if reading.done():
                    reading.result()
                for lost in rights.lost(stream):
                    stream.cancel(lost, is_denied=True)
                while (response := stream.poll()) is not None:
                    for message in self._messages(response, response.watch_id in fragmented):
                        await call.send(message.SerializeToString())
                    if response.canceled and response.watch_id not in stream:
                        fragmented.discard(response.watch_id)
                await wakeup.wait()
        finally:
            reading.cancel()
            del self._wakeups[stream]
            stream.close()

    async def _read(
        self,
        call: Exchange,
        stream: WatchStream,
        wakeup: asyncio.Event,
        fragmented: set[int],
        rights: _Rights,
    ) -> None:
        """Process the client's requests on a stream."""
        try:
            async for data in call.messages():
                message: Any = parsed(pb.WatchRequest, data)
                kind = message.WhichOneof("request_union")
                if kind != "cancel_request":
                    await self._backend.until_acknowledged()
                if kind == "create_request":
                    request = message.create_request
                    if reason := rights.refusal(request):
                        id_ = stream.refuse(reason)
                    else:
                        id_ = stream.create(watch_create_request(request))
                    if request.fragment:
                        fragmented.add(id_)
                    else:
                        fragmented.discard(id_)
                elif kind == "cancel_request":
                    stream.cancel(message.cancel_request.watch_id)
                elif kind == "progress_request":
                    stream.progress()
                wakeup.set()
        finally:
            wakeup.set()

    def _messages(self, response: WatchResponse, may_cut: bool) -> Iterator[Any]:
        """Yield a response, in fragments if it is large and the client accepts fragments."""
        message = pb.WatchResponse(
            header=self._backend.header(response.revision),
            watch_id=response.watch_id,
            created=response.created,
            canceled=response.canceled,
            compact_revision=response.compact_revision,
            cancel_reason=response.cancel_reason,
        )
        events = [event(change) for change in response.events]
        if may_cut:
            size = 0
            for change in events:
                size += change.ByteSize()
                if (
                    size > self._backend.settings.max_request_bytes + GRPC_OVERHEAD
                    and message.events
                ):
                    message.fragment = True
                    yield message
                    del message.events[:]
                    message.fragment, size = False, change.ByteSize()
                message.events.append(change)
        else:
            message.events.extend(events)
        yield message


class _Rights:
    """The permissions of one stream's user, which may change while the stream is open."""

    def __init__(self, backend: Backend, call: Exchange) -> None:
        self._backend = backend
        self._caller = call.caller
        self._user = backend.user(call.caller)
        self._seen = backend.users.revision

    def refusal(self, request: Any) -> str:
        """Return why the user may not create a watch; "" if the watch is permitted."""
        try:
            self._backend.users.check_keys(self._user, READ, request.key, request.range_end)
        except EtcdError as error:
            name = error.code.name.title().replace("_", "")
            return f"rpc error: code = {name} desc = {error.message}"
        return ""

    def lost(self, stream: WatchStream) -> list[int]:
        """Return the watches for which the user no longer has permission."""
        users = self._backend.users
        if users.revision == self._seen:
            return []
        self._seen = users.revision
        self._user = self._user or self._backend.user(self._caller)
        lost = []
        for id_, request in stream.requests().items():
            try:
                users.check_keys(self._user, READ, request.key, request.range_end)
            except EtcdError:
                lost.append(id_)
        return lost
