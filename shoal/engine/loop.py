"""Selector event loops that leak no connection when a server closes."""

from __future__ import annotations

import asyncio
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
