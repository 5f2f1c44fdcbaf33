"""Opens the clients' port of a server."""

from __future__ import annotations

import asyncio
import logging
import socket
import time
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from inspect import iscoroutinefunction
from ssl import PROTOCOL_TLS_CLIENT, SSLContext
from typing import Any, Final

from aiohttp import web
from aiohttp.http import HttpProcessingError

from raft.arguments import check_type
from shoal.base import timeouts
from shoal.base.net.certificates import Files, Pair
from shoal.base.net.listeners import Acceptor
from shoal.base.net.sockets import tcp_listeners
from shoal.drivers.http.server.access.calls import Admit
from shoal.drivers.http.server.availability import Availability
from shoal.drivers.http.server.call_handlers import CallHandlers
from shoal.drivers.http.server.connections import Connections, copy_file
from shoal.drivers.http.server.routes import Routes
from shoal.drivers.http.wire.bodies import RESULT_MAX
from shoal.drivers.http.wire.frames import SMALL
from shoal.drivers.http.wire.security import read_security
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_driver.driver import RaftDriver
from shoal.drivers.raft_driver.internals import Internals
from shoal.metrics.certificate_expiry import CLIENT_PORT, expiry_times

#: The kernel's queue, and how many connections leave it in one turn of the loop.
_BACKLOG, _BATCH = 4096, 128
#: Seconds after which an idle connection is closed. `HttpClient` closes its own sooner.
_IDLE: Final = 900.0
#: Seconds that the requests in progress have at the end.
_GRACE: Final = 1.0


@asynccontextmanager
async def serve_clients(
    server: RaftDriver[Any],
    host: str,
    port: int,
    *,
    tls: Files | SSLContext | None = None,
    plaintext: bool = False,
    answer_max: int = 16 << 20,
    routes: Iterable[web.AbstractRouteDef] = (),
    require_token: bool | None = None,
    admit: Admit | None = None,
) -> AsyncIterator[int]:
    """Serve `HttpClient`s inside an `async with` block, whose value is the port.

    A client that is served without a token can read and change all data, so exactly one of `tls`
    and `plaintext` is required.

    During the block, `server.metrics()` also tells when the certificates expire. At its end,
    requests in progress have a second to finish. `HttpClient` has an example.

    Args:
        server: The server. Enter its block first.
        host: An address or a name of this host, or "" for all its addresses.
        port: The port; 0 selects a free one.
        tls: Three PEM files: the certificate of the clients' CA, this server's certificate, and its
            private key. A new connection uses the files as they are then. It may instead be an
            `ssl.SSLContext` with `CERT_REQUIRED`.
        plaintext: Use no TLS. Anyone who reaches the port can then read and change the data.
        answer_max: The largest answer to a query, in bytes, up to 64 MiB.
        routes: Further routes that every client may call, such as `[web.get("/path", handler)]`.
        require_token: Whether a store's clients need a token. By default, they do once the store
            has access control: it has feature level 5, and a token with a secret or an `AclMode`
            other than `OFF`. A client that presents a token has its rules in any case.
        admit: For an `Extended` store. It receives each `ClientCall` for the extension, on the
            event loop, and perhaps more than once. It returns the bytes that the extension gets,
            or raises `shoal.Refused`. Without it, such a call needs `operator` write of a token.

    Raises:
        OSError: The address cannot be bound.
        ValueError: The files cannot be used.
        TypeError: `require_token` or `admit` does not apply to the application.
    """
    check_type(server, RaftDriver, "server")
    check_type(answer_max, int, "answer_max")
    if not 0 < answer_max <= RESULT_MAX:
        raise ValueError(f"answer_max must be from 1 to {RESULT_MAX} bytes, not {answer_max}")
    certificates = read_security(tls, plaintext=plaintext)
    if isinstance(tls, SSLContext) and (tls.protocol is PROTOCOL_TLS_CLIENT or tls.check_hostname):
        raise ValueError("tls: a server needs ssl.PROTOCOL_TLS_SERVER, and check_hostname=False")
    availability, log = Availability(server), ServerLog(server.name)
    if require_token is not None:
        check_type(require_token, bool, "require_token")
    if admit is not None and (not callable(admit) or iscoroutinefunction(admit)):
        raise TypeError("admit must be a function that is not async")
    handlers = CallHandlers(
        server, availability, answer_max, log, require_token=require_token, admit=admit
    )
    payload_size_max = Internals(server).config.payload_size_max
    application = Routes(handlers, availability, payload_size_max).application()
    if application.add_routes(routes):  # The signal costs each response some time.
        application.on_response_prepare.append(copy_file)
    runner = web.AppRunner(
        application,
        handler_cancellation=True,  # An overloaded server must not work for clients that have left.
        shutdown_timeout=_GRACE,
        keepalive_timeout=_IDLE,
        read_bufsize=SMALL,
        auto_decompress=False,
        access_log=None,
        logger=_QuietLog(log),
    )
    await runner.setup()
    assert runner.server is not None
    connections, acceptors = Connections(runner.server, certificates, log), list[Acceptor]()
    tasks = [
        *map(asyncio.create_task, (connections.shake_hands(), availability.follow(connections)))
    ]
    async with AsyncExitStack() as stack:
        stack.push_async_callback(_close, acceptors, runner, connections, tasks)
        if certificates is not None:
            times = partial(_expiries, certificates, connections)
            stack.enter_context(Internals(server).expiries.include(times))
        found = await asyncio.get_running_loop().getaddrinfo(
            host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
        )
        listeners = tcp_listeners(found)
        warn = partial(log.write, logging.WARNING)
        acceptors += [
            Acceptor(each, connections, warn, batch=_BATCH, make_room=connections.make_room)
            for each in listeners
        ]
        for acceptor in acceptors:
            await acceptor.start(_BACKLOG)
        yield listeners[0].getsockname()[1]


def _expiries(certificates: Pair, connections: Connections) -> dict[str, float]:
    return expiry_times(certificates.contexts()[0], CLIENT_PORT) | connections.visitors.times()


async def _close(
    acceptors: list[Acceptor],
    runner: web.AppRunner,
    connections: Connections,
    tasks: list[asyncio.Task[None]],
) -> None:
    for task in tasks:
        task.cancel()
    for acceptor in acceptors:
        acceptor.close()
    with timeouts.shield_from_anyio():
        try:
            for acceptor in acceptors:
                await acceptor.wait_closed()
            await _end_streams(connections)
            await runner.cleanup()
        finally:
            for connection in list(connections.open):
                connection.abort()
        await asyncio.wait(tasks)


async def _end_streams(connections: Connections) -> None:
    """Otherwise aiohttp would stop reading from them, and then wait twice for their handlers."""
    end = time.monotonic() + _GRACE
    while streams := [each for each in connections.open if each.go_away is not None]:
        for each in streams:
            each.end()
            if time.monotonic() >= end:
                each.abort()
        await asyncio.sleep(0.01)


class _QuietLog(logging.LoggerAdapter[logging.Logger]):
    """Takes aiohttp's messages, which include a traceback for each malformed request."""

    def __init__(self, log: ServerLog) -> None:
        super().__init__(logging.getLogger("shoal.raft"))
        self._server_log = log

    def log(self, level: int, msg: object, *args: object, **kwargs: Any) -> None:
        if level >= logging.WARNING:
            error = kwargs.get("exc_info")
            error = error if isinstance(error, BaseException) else None
            kind, text = type(error), str(msg) % args
            if isinstance(error, HttpProcessingError):  # It quotes a header, perhaps a secret.
                text, error = f"{text}: {kind.__name__}", None
            self._server_log.recurring(kind, text, time.monotonic(), error)
