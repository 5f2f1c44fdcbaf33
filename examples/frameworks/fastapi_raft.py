"""A replicated FastAPI service, with Raft on its own WebSocket endpoint and a list of servers.

    export SECRET=$(openssl rand -hex 32)  # the same on every server
    python fastapi_raft.py NAME DIRECTORY NAME=HOST:PORT...

`SECRET` is the key that encrypts and authenticates the servers' messages to each other. `EXPECT`
is the size of a new cluster (default: 3), or 0 for a server that joins later.
"""

import argparse
import asyncio
import logging
import os
import re
import sys
from collections.abc import AsyncIterator
from contextlib import suppress
from itertools import count
from typing import Any

import uvicorn
import websockets
from fastapi import FastAPI, HTTPException, Request, Response, WebSocket, WebSocketDisconnect
from fastapi.responses import StreamingResponse

import kvstore as kv
import shoal
from memberlist import DecodeError, Keyring
from shoal.disk import LogDirectory
from shoal.drivers import RaftDriver, RequestError
from shoal.metrics import CONTENT_TYPE

LOGGER = logging.getLogger(__name__)
CLIENT_TIMEOUT = 5  # seconds after which the HTTP clients give up
PEER_TIMEOUT = 10  # seconds of silence after which a server's connection is closed
LOCK_REQUESTS_MAX = 4  # concurrent ones on each server
MESSAGE, ANNOUNCEMENT = b"m", b"a"  # the first byte of a decrypted frame
DIAL: dict[str, Any] = {"compression": None, "proxy": None, "close_timeout": 0.1}
DIAL |= {"open_timeout": 2, "ping_interval": 1, "ping_timeout": 3}  # to notice a dead host


class Peers:
    """Carries Raft's messages and discovery's announcements in encrypted frames.

    The accepting server opens with a random challenge. Each frame is bound to that challenge and to
    its own position, so a recorded frame is valid nowhere else.
    """

    server: RaftDriver[Any]

    def __init__(self, addresses: dict[str, str], keyring: Keyring) -> None:
        self.addresses, self.keyring, self.own = addresses, keyring, ""
        self.queues = {name: asyncio.Queue[bytes](1024) for name in addresses}
        self.heard: dict[WebSocket, str] = {}

    def send(self, name: str, data: bytes) -> None:
        self.queues[name].put_nowait(MESSAGE + data)

    def announce(self, text: str) -> None:
        self.own = text

    async def run(self) -> None:
        """Connect to each peer, and keep exchanging announcements."""
        async with asyncio.TaskGroup() as tasks:
            for name in self.addresses:
                tasks.create_task(self.dial(name))
            while True:
                self.server.discover(self.heard.values())
                for queue in self.queues.values():
                    with suppress(asyncio.QueueFull):
                        queue.put_nowait(ANNOUNCEMENT + self.own.encode())
                await asyncio.sleep(0.2)

    async def dial(self, name: str) -> None:
        while True:
            with suppress(OSError, websockets.WebSocketException):
                async with websockets.connect(
                    f"ws://{self.addresses[name]}/raft", **DIAL
                ) as socket:
                    challenge = await asyncio.wait_for(socket.recv(decode=False), PEER_TIMEOUT)
                    for position in count():
                        data, context = await self.queues[name].get(), position.to_bytes(8)
                        frame = self.keyring.seal(data, challenge + context, os.urandom(12))
                        await socket.send(frame)
            self.queues[name] = asyncio.Queue(1024)  # The queued messages are out of date.
            await asyncio.sleep(0.2)

    async def accept(self, socket: WebSocket) -> None:
        try:
            await socket.accept()
            await socket.send_bytes(challenge := os.urandom(16))
            for position in count():
                async with asyncio.timeout(PEER_TIMEOUT):
                    if not (frame := (await socket.receive()).get("bytes")):
                        return
                data = self.keyring.open(frame, challenge + position.to_bytes(8))
                if data.startswith(MESSAGE):
                    self.server.receive(data[1:])
                else:
                    self.heard[socket] = data[1:].decode()
        except (DecodeError, TimeoutError, WebSocketDisconnect) as error:
            LOGGER.info("closed the connection of %s: %r", socket.client, error)
        finally:
            self.heard.pop(socket, None)


def make_app(server: RaftDriver[kv.Replica], store: shoal.Coordinator) -> FastAPI:
    """Return the HTTP API. Its endpoints are `async`, so they run on the driver's thread."""
    app = FastAPI()
    lock_requests = asyncio.Semaphore(LOCK_REQUESTS_MAX)

    @app.exception_handler(RequestError)
    async def failed(_: Request, error: RequestError) -> Response:
        return Response(str(error), 504 if error.indeterminate else 503)  # Retry only a 503.

    @app.exception_handler(shoal.ShoalError)
    @app.exception_handler(TimeoutError)
    async def interrupted(_: Request, error: Exception) -> Response:
        return Response(repr(error), 504)  # The request may have taken effect.

    @app.get("/ready")
    async def ready() -> Response:
        return Response(reason := server.why_not_ready(), 503 if reason else 200)

    @app.get("/metrics")
    async def metrics() -> Response:
        return Response(server.metrics() + store.metrics(), media_type=CONTENT_TYPE)

    @app.post("/visits")
    async def visit() -> int:
        async with asyncio.timeout(CLIENT_TIMEOUT):
            response = await server.submit(kv.encode_command(kv.Increment("n")))
        result: Any = kv.decode_result(response)
        return int(result.entry.value)

    @app.post("/reports")
    async def report() -> int:
        if lock_requests.locked():  # Under overload, waiting would use up the request's timeout.
            raise HTTPException(503, "too many concurrent lock requests")
        async with lock_requests, asyncio.timeout(CLIENT_TIMEOUT), store.lock("report") as hold:
            await asyncio.sleep(1)  # the work
            return hold.fencing

    @app.get("/visits")
    async def follow() -> Response:
        return StreamingResponse(counts(server))

    return app


async def counts(server: RaftDriver[kv.Replica]) -> AsyncIterator[bytes]:
    """Yield a line for each new count, and an empty line while nothing changes."""
    with suppress(RequestError):  # The client reconnects to another server.
        async with server.watch(kv.WatchSpec(key="n", progress_interval=1)) as batches:
            async for batch in batches:
                yield b"\n".join(each.entry.value for each in batch.events if each.entry) + b"\n"


async def job(_: shoal.Hold) -> None:
    await asyncio.sleep(0.5)  # one job; 0.75 * ttl must cover it


async def main(name: str, directory: str, addresses: dict[str, str]) -> None:
    """Serve until a signal arrives, or the server fails."""
    host, _, port = addresses.pop(name).rpartition(":")
    try:
        keyring = Keyring([bytes.fromhex(key) for key in os.environ.get("SECRET", "").split(",")])
    except ValueError:
        sys.exit("set SECRET to the same output of `openssl rand -hex 32` on all servers")
    peers, log = Peers(addresses, keyring), LogDirectory(directory)
    expect = int(os.environ.get("EXPECT", "3"))
    server = peers.server = RaftDriver(
        kv.Replica(), name, log, send=peers.send, announce=peers.announce, expect=expect
    )
    store = shoal.DriverCoordinator(server, grace=25)
    app = make_app(server, store)
    app.add_api_websocket_route("/raft", peers.accept)
    config = uvicorn.Config(app, host, int(port), ws_ping_interval=1, ws_ping_timeout=3)

    class WebServer(uvicorn.Server):
        async def shutdown(self, sockets: Any = None) -> None:
            await store.stop()  # A leader finishes its job, and hands over.
            await server.stop()  # while the sockets are open
            await super().shutdown(sockets)

    async with asyncio.TaskGroup() as tasks, server, store:
        transport = tasks.create_task(peers.run())
        tasks.create_task(store.election("scheduler").lead().work(job))
        await WebServer(config).serve()
        transport.cancel()


def parse_arguments() -> tuple[str, str, dict[str, str]]:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("name", help="this server's name")
    parser.add_argument("directory", help="its data directory")
    parser.add_argument("servers", nargs="+", metavar="NAME=HOST:PORT", help="all servers")
    arguments = parser.parse_args()
    for each in arguments.servers:
        if not re.fullmatch(r"[^=]+=[^=]*:\d+", each):
            parser.error(f"expected NAME=HOST:PORT, not {each!r}")
    addresses = dict(each.split("=") for each in arguments.servers)
    if arguments.name not in addresses:
        parser.error(f"the servers must include {arguments.name!r}")
    return arguments.name, arguments.directory, addresses


if __name__ == "__main__":
    logging.basicConfig(level=logging.INFO)
    with suppress(KeyboardInterrupt):
        asyncio.run(main(*parse_arguments()))
