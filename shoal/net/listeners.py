"""Closes asyncio's listeners without abandoning a connection.

asyncio neither serves nor closes a connection that it accepted just before the listener closed.
From Python 3.13, collecting that connection also prints a traceback.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from socket import socket


async def stop_accepting(listeners: Iterable[socket]) -> None:
    """Accept no more connections, and let the accepted ones reach their protocols."""
    loop = asyncio.get_running_loop()
    if isinstance(loop, asyncio.SelectorEventLoop):
        for listener in listeners:
            loop.remove_reader(listener)
        for _ in range(3):
            await asyncio.sleep(0)


async def close_listener(server: asyncio.Server) -> None:
    """Close `server`. The caller must close its connections afterwards."""
    try:
        await stop_accepting(server.sockets)
    finally:
        server.close()
