"""A call that a server has received, and not yet answered."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from shoal.drivers.http.wire.frames import Response

if TYPE_CHECKING:
    from kvstore import Credential

#: Answers a call by itself, or returns None after it has put the call into a group.
Handler: TypeAlias = Callable[[Any], Awaitable[Response | None]]


class Responder(Protocol):
    """The stream on which a call has arrived."""

    secret: str

    def respond(self, call: StreamCall, status: int, body: bytes) -> None: ...
    def answer_alone(self, call: StreamCall, handler: Handler) -> None: ...
    async def send_part(self, call: StreamCall, part: bytes) -> None: ...


class SharedRunner(Protocol):
    """The group in which a call waits."""

    def remove(self, call: StreamCall) -> None: ...


class ServedCall:
    """One call. A task of its own answers it, or else the task of a `Group`.

    Attributes:
        is_whole: Whether the reply to a batch may be long.
        secret: The client's bearer token, or "".
        credential: The actor with which it runs, once it has passed the gate. It is None for a
            client that is trusted.
        is_checked: Whether the replica has caught up since the call arrived.
        is_counted: Whether its token's metrics include it.
        request: What its `data` has stated, while it is in a group or after its screening.
    """

    __slots__ = (
        "credential",
        "data",
        "is_checked",
        "is_counted",
        "is_whole",
        "kind",
        "request",
        "secret",
    )
    credential: Credential | None

    def __init__(self, kind: str, data: bytes, secret: str, *, is_whole: bool = True) -> None:
        self.kind, self.data, self.secret, self.is_whole = kind, data, secret, is_whole
        self.is_checked = self.is_counted = False
        self.request: Any = None


class StreamCall(ServedCall):
    """A call on a stream. Only such a call can be a poll, or wait in a group.

    Attributes:
        runner: The task or the group that will answer it.
    """

    __slots__ = ("number", "runner", "stream")

    def __init__(self, stream: Responder, number: int, kind: str, data: bytes) -> None:
        super().__init__(kind, data, stream.secret)
        self.stream, self.number = stream, number
        self.runner: asyncio.Task[None] | SharedRunner | None = None

    def cancel(self) -> None:
        runner, self.runner = self.runner, None
        assert runner is not None  # It has one from its dispatch until its response.
        if isinstance(runner, asyncio.Future):
            runner.cancel()
        else:
            runner.remove(self)
