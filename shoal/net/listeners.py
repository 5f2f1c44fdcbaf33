"""Accepts connections on asyncio, and closes listeners without abandoning a connection.

asyncio neither serves nor closes a connection that it accepted just before the listener closed.
From Python 3.13, collecting that connection also prints a traceback.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from socket import socket
from typing import Any, Final

#: The seconds between two attempts while `accept` fails.
_PAUSE: Final = 0.1


class Acceptor:
    """Serves a listening socket, which it owns, and pauses while no file descriptor is free.

    In that state, an `asyncio.Server` logs a traceback and schedules a retry `backlog` times in
    each turn of the loop, and uvloop drops the waiting connections silently.

    Args:
        on_error: Called at each failure, so it must limit its own warnings.
        batch: The most connections to accept in one turn of the loop.
    """

    def __init__(
        self,
        listener: socket,
        factory: Callable[[], asyncio.Protocol],
        on_error: Callable[[BaseException], object],
        *,
        batch: int,
    ) -> None:
        self._listener, self._factory = listener, factory
        self._on_error, self._batch = on_error, batch
        self._loop = asyncio.get_running_loop()
        self._is_reading = False
        self._timer: asyncio.Handle | None = None
        self._server: asyncio.Server | None = None
        self._opening: dict[asyncio.Task[Any], socket] = {}

    async def start(self, backlog: int) -> None:
        """Begin to accept. Call `close` even if this fails or is cancelled."""
        self._listener.setblocking(False)
        self._listener.listen(backlog)
        try:
            self._resume()
        except NotImplementedError:  # Windows' proactor loop has no `add_reader`, and no flood.
            self._server = await self._loop.create_server(
                self._factory, sock=self._listener, backlog=backlog, start_serving=False
            )
            await self._server.start_serving()

    def close(self) -> None:
        """Free the port. Connections that are already accepted still reach their protocols."""
        self._pause()
        if self._timer is not None:
            self._timer.cancel()
        if self._server is not None:
            self._server.close()
        self._listener.close()

    async def wait_closed(self) -> None:
        """After `close`, wait until each accepted connection has reached its protocol."""
        if self._opening:
            await asyncio.wait(self._opening)

    def _resume(self) -> None:
        self._loop.add_reader(self._listener.fileno(), self._accept)
        self._is_reading = True

    def _pause(self) -> None:
        if self._is_reading:
            self._is_reading = False
            self._loop.remove_reader(self._listener.fileno())

    def _accept(self) -> None:
        for _ in range(self._batch):
            try:
                connection = self._listener.accept()[0]
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError as error:
                self._pause()
                self._timer = self._loop.call_later(_PAUSE, self._resume)
                self._on_error(error)
                return
            opening = self._loop.connect_accepted_socket(self._factory, connection)
            task = self._loop.create_task(opening)
            self._opening[task] = connection
            task.add_done_callback(self._on_opened)

    def _on_opened(self, task: asyncio.Task[Any]) -> None:
        connection = self._opening.pop(task)
        if task.cancelled():
            connection.close()
        elif (error := task.exception()) is not None:
            connection.close()
            self._on_error(error)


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
