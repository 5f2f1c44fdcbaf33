"""What the objects need from the node's `StoreServer` and `StoreClient`, which import them."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import Protocol

from shoal.runtime.node.server.watches import Reply
from shoal.runtime.node.wire.responses import Answer


class Server(Protocol):
    def schedule_flush(self) -> None: ...

    def track(self, number: int, reply: Reply) -> None: ...

    def hand_over(self) -> None: ...


class Client(Protocol):
    timeout: float

    def write(self, request: bytes, /) -> Awaitable[bytes]: ...

    def read_from(self, server: str, request: bytes, /) -> Awaitable[Answer]: ...
