"""Selector event loops that leak no connection when a server closes."""

from __future__ import annotations

import asyncio
import socket
from asyncio.selector_events import BaseSelectorEventLoop
from typing import Any


class BaseLoop(BaseSelectorEventLoop):
    """Closes a connection whose `asyncio.Server` was closed just after accepting it.

    asyncio would leave a half-built transport to the garbage collector, whose `ResourceWarning` can
    fail an unrelated test.
    """

    async def _accept_connection2(
        self, factory: Any, connection: Any, *args: Any, **options: Any
    ) -> None:
        if any(isinstance(each, asyncio.Server) and not each.sockets for each in args):
            connection.close()
        else:
            await super()._accept_connection2(factory, connection, *args, **options)  # type: ignore[misc]


class Loop(BaseLoop, asyncio.SelectorEventLoop):
    """The background I/O thread's event loop."""

    _ssock: socket.socket

    def _read_from_self(self) -> None:
        """Read the wake-up socket once, where asyncio would read until an exception is raised.

        The selector reports any remaining bytes again. No signal is delivered to this loop.
        """
        try:  # noqa: SIM105 - faster than `suppress`
            self._ssock.recv(4096)
        except BlockingIOError:
            pass
