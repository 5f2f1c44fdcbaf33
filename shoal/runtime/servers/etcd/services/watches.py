"""etcd's Watch service. Each gRPC stream carries any number of watches on the local replica."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager
from functools import partial
from math import inf
from typing import Any, Final, TypeVar

from kvstore.dialects.etcd.messages import (
    EtcdError,
    WatchCreateRequest,
    WatchResponse,
)
from kvstore.dialects.etcd.requests import GRPC_OVERHEAD
from kvstore.dialects.etcd.watches import WatchStream
from shoal.runtime.etcd_api.translation import event, watch_create_request
from shoal.runtime.net.turns import loop_turns
from shoal.runtime.node.readable import until_readable
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services.backend import Backend, parsed
from shoal.runtime.servers.etcd.state.permissions import READ
from shoal.runtime.servers.etcd.state.records import field
from shoal.runtime.servers.etcd.web.calls import Call, Exchange, Method

#: The events that are encoded without a pause.
_EVENTS_MAX: Final = 1000

_EVENTS: Final = b"\x5a"

#: All watch streams together have one share of the server's time.
_SOURCE: Final = "watches"

T = TypeVar("T")


class Watching:
    """The watch streams of one server.

    Args:
        backend: The interface through which this server reads and changes the replicated state.
    """

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._wakeups: dict[WatchStream, Callable[[], None]] = {}

    def changed(self) -> None:
        """Wake the watch streams that have events to send; call after the replica has changed."""
        for stream in self._backend.etcd.watched() if self._wakeups else ():
            if (wake := self._wakeups.get(stream)) is not None:
                wake()

    @property
    def stream_count(self) -> int:
        """The number of open watch streams, including those that the server opened for itself."""
        return len(self._wakeups)

    async def pass_time(self, interval: float) -> None:
        """Every `interval` seconds, send the watch progress notifications that are due.

        Run until the task is cancelled.
        """
        while True:
            await asyncio.sleep(interval)
            await until_readable(self._backend.copy)
            self._backend.etcd.pass_time(asyncio.get_running_loop().time())
            self.changed()

    @asynccontextmanager
    async def following(
        self, request: WatchCreateRequest
    ) -> AsyncIterator[Callable[[], Awaitable[WatchResponse]]]:
        """Open a watch for the server's internal use during the `with` block.

        Yield a function that returns the watch's next response.
        """
        await until_readable(self._backend.copy)
        stream, wakeup = self._backend.etcd.watch(), asyncio.Event()

        async def next_response() -> WatchResponse:
            while True:
                wakeup.clear()
                if response := await _when_prepared(self._backend, stream, stream.poll):
                    return response
                await wakeup.wait()

        self._wakeups[stream] = wakeup.set
        try:
            stream.create(request)
            stream.poll()  # the confirmation
            yield next_response
        finally:
            del self._wakeups[stream]
            stream.close()

    def methods(self) -> Iterable[Method]:
        """Return a list that contains the service's only gRPC method, `Watch`."""
        return [Method("/etcdserverpb.Watch/Watch", stream=self.watch)]

    async def watch(self, call: Exchange) -> None:
        """Serve a watch stream until the client cancels the call.

        The stream stays open after the client has finished sending requests.
        """
        served = _WatchCall(self._backend, call)
        self._wakeups[served.stream] = served.wake
        try:
            await served.run()
        finally:
            del self._wakeups[served.stream]
            served.stream.close()


async def _when_prepared(
    backend: Backend, stream: WatchStream, use: Callable[[], T], *, for_all: bool = False
) -> T:
    """Call `use` once `stream` has prepared its responses in steps."""

    def step() -> tuple[T] | None:
        return None if stream.prepare(for_all=for_all) else (use(),)

    while (result := await backend.node.in_turn(_SOURCE, step)) is None:
        pass
    return result[0]


class _WatchCall:
    """One `Watch` gRPC call, which reads a client's requests and sends the watch responses.

    Attributes:
        stream: The `WatchStream` that holds the watches that the client created in this call.
    """

    def __init__(self, backend: Backend, call: Exchange) -> None:
        self._backend = backend
        self._call = call
        self._turns = loop_turns()
        self._large: WatchResponse | None = None  # polled by `wake`, and left to `run`
        self._rights = _Rights(backend, call)
        self.stream = backend.etcd.watch()
        self._wakeup = asyncio.Event()
        self._fragmented: set[int] = set()  # the watches whose responses may be split
        self._is_idle = False  # whether `run` is waiting, with no response partly sent

    async def run(self) -> None:
        """Serve the call until the task is cancelled."""
        reading = asyncio.create_task(self._read())
        try:
            while True:
                self._wakeup.clear()
                if reading.done():
                    reading.result()
                while (response := await self._next_response()) is not None:
                    step = partial(next, self._encode(response), None)
                    while (message := await self._turns.call(_SOURCE, step)) is not None:
                        if message:
                            await self._call.send(message)
                self._is_idle = True
                await self._wakeup.wait()
                self._is_idle = False
        finally:
            reading.cancel()

    async def _next_response(self) -> WatchResponse | None:
        response, self._large = self._large, None
        if response is not None:
            return response
        if not self._rights.is_current:
            await self._backend.node.in_turn(_SOURCE, self._cancel_denied)
        return await _when_prepared(self._backend, self.stream, self.stream.poll)

    def _cancel_denied(self) -> None:
        for lost in self._rights.lost(self.stream):
            self.stream.cancel(lost, is_denied=True)

    def wake(self) -> None:
        """Send pending watch events immediately, if possible.

        If the same client caused the events, for example with a put, the events and the put's
        response can then share one socket write.

        The events cannot be sent immediately if the `run` task is busy, the client reads slowly,
        the client uses the JSON gateway, permissions must be checked again, or there are many
        events. In these cases, the `run` task sends the events later.
        """
        if self._turns.is_open:
            self._turns.run(_SOURCE, self._send_now)
        else:
            self._wakeup.set()

    def _send_now(self) -> None:
        call = self._call
        if self._is_idle and isinstance(call, Call) and self._rights.is_current:
            while not call.is_congested and not self.stream.prepare():
                if (response := self.stream.poll()) is None:
                    return
                if len(response.events) > _EVENTS_MAX:
                    self._large, self._is_idle = response, False
                    break
                for message in filter(None, self._encode(response)):
                    call.send_nowait(message)
        self._wakeup.set()

    async def _read(self) -> None:
        """Process the client's create, cancel and progress requests."""
        try:
            async for data in self._call.messages():
                message: Any = parsed(pb.WatchRequest, data)
                kind = message.WhichOneof("request_union")
                if kind != "cancel_request":
                    await self._backend.until_acknowledged()
                handle, for_all = partial(self._handle, kind, message), kind != "create_request"
                await _when_prepared(self._backend, self.stream, handle, for_all=for_all)
                self._wakeup.set()
        finally:
            self._wakeup.set()

    def _handle(self, kind: str, message: Any) -> None:
        stream = self.stream
        if kind == "create_request":
            request = message.create_request
            if reason := self._rights.refusal(request):
                id_ = stream.refuse(reason)
            else:
                id_ = stream.create(watch_create_request(request))
            if request.fragment:
                self._fragmented.add(id_)
            else:
                self._fragmented.discard(id_)
        elif kind == "cancel_request":
            stream.cancel(message.cancel_request.watch_id)
        elif kind == "progress_request":
            stream.progress()

    def _encode(self, response: WatchResponse) -> Iterator[bytes]:
        """Yield `response` as one encoded message, or as several fragments; b"" marks a pause.

        A response is split only if it is large and the client enabled `fragment` for the watch.
        """
        may_cut = response.watch_id in self._fragmented
        if response.canceled and response.watch_id not in self.stream:
            self._fragmented.discard(response.watch_id)
        message = pb.WatchResponse(
            header=self._backend.header(response.revision),
            watch_id=response.watch_id,
            created=response.created,
            canceled=response.canceled,
            compact_revision=response.compact_revision,
            cancel_reason=response.cancel_reason,
        )
        size_max = self._backend.settings.max_request_bytes + GRPC_OVERHEAD if may_cut else inf
        size = 0
        parts: list[bytes] = []
        for count, change in enumerate(response.events):
            if count and not count % _EVENTS_MAX:
                yield b""
            data = event(change).SerializeToString()
            size += len(data)
            if size > size_max and parts:
                message.fragment = True
                yield b"".join((message.SerializeToString(), *parts))
                message.fragment, size, parts = False, len(data), []
            parts.append(field(_EVENTS, data))
        yield b"".join((message.SerializeToString(), *parts))


class _Rights:
    """The permissions of the user who opened a watch stream.

    The permissions may change while the stream is open.
    """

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

    @property
    def is_current(self) -> bool:
        """Whether the users and roles are unchanged since the last permission check by `lost()`."""
        return self._backend.users.revision == self._seen

    def lost(self, stream: WatchStream) -> list[int]:
        """Return the IDs of the watches whose keys the user no longer has permission to read."""
        if self.is_current:
            return []
        users = self._backend.users
        self._seen = users.revision
        self._user = self._user or self._backend.user(self._caller)
        lost = []
        for id_, request in stream.requests().items():
            try:
                users.check_keys(self._user, READ, request.key, request.range_end)
            except EtcdError:
                lost.append(id_)
        return lost
