"""A replicated Flask service, whose Raft server runs on a background event loop.

    export SECRET=change-me
    servers="a=127.0.0.1:7001 b=127.0.0.1:7002 c=127.0.0.1:7003"
    python flask_raft.py 8001 a data/a $servers &
    python flask_raft.py 8002 b data/b $servers &
    python flask_raft.py 8003 c data/c $servers &
    sleep 5
    curl -X PUT 127.0.0.1:8001/keys/colour --data blue
    curl 127.0.0.1:8002/append/colour --data ,green
    curl 127.0.0.1:8003/keys/colour

The servers authenticate each other with `SECRET`, in plain text: use a private network.
"""

import asyncio
import logging
import os
import signal
import sys
import time
from argparse import ArgumentParser, RawTextHelpFormatter
from collections.abc import AsyncIterator, Awaitable, Iterator
from concurrent.futures import Future, as_completed
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from hmac import compare_digest
from threading import Semaphore, Thread
from typing import Any, TypeVar

from aiohttp import ClientSession, web
from flask import Flask, Response, abort, request

import kvstore as kv
import shoal
from shoal.disk import LogDirectory
from shoal.drivers import CallTransport, RaftDriver, RequestError

T = TypeVar("T")
TIMEOUT = 5  # seconds for each call
LOCK_REQUESTS_MAX = 4

# --- the Raft server


@asynccontextmanager
async def serve(
    name: str, directory: str, servers: list[str], secret: str
) -> AsyncIterator[tuple[RaftDriver[kv.Replica], shoal.DriverCoordinator]]:
    """Run a server. Raft has a port of its own, so its messages need no handler thread."""

    async def post(to: str, body: bytes) -> None:
        await http.post(f"http://{addresses[to]}/", data=body, raise_for_status=True)

    async def receive(message: web.BaseRequest) -> web.Response:
        if not compare_digest(ascii(message.headers.get("Authorization")), ascii(secret)):
            return web.Response(status=403)
        with suppress(ConnectionError):
            transport.receive(await message.read())
        return web.Response(status=204)

    addresses = dict(each.split("=") for each in servers)
    transport = CallTransport(post)
    log = LogDirectory(directory)
    server = RaftDriver(kv.Replica(), name, log, send=transport.send, initial=addresses)
    store = shoal.DriverCoordinator(server, limits=shoal.StoreLimits())
    host, _, port = addresses[name].rpartition(":")
    runner = web.ServerRunner(web.Server(receive, access_log=None), shutdown_timeout=1)
    await runner.setup()
    try:
        await web.TCPSite(runner, host, int(port)).start()
        http = ClientSession(headers={"Authorization": secret})
        async with http, transport.run(server), server, store:
            yield server, store
    finally:
        await runner.cleanup()


# --- between the threads and the loop

loop: asyncio.AbstractEventLoop
server: RaftDriver[kv.Replica]
store: shoal.DriverCoordinator
lock_slots = Semaphore(LOCK_REQUESTS_MAX)


def call(coroutine: Awaitable[T]) -> T:
    """Run a coroutine on the loop, and wait for its result."""
    return asyncio.run_coroutine_threadsafe(asyncio.wait_for(coroutine, TIMEOUT), loop).result()


@contextmanager
def entered(manager: AbstractAsyncContextManager[T]) -> Iterator[tuple[T, Future[None]]]:
    """Keep a task inside `async with manager`. Yield the block's value and the task's future."""

    async def block() -> None:
        async with manager as result:
            value.set_result(result)
            await leave.wait()

    value = Future[Any]()
    leave = asyncio.Event()
    task = asyncio.run_coroutine_threadsafe(block(), loop)
    next(as_completed([value, task])).result()  # raises if the task cannot enter
    try:
        yield value.result(), task
    finally:
        loop.call_soon_threadsafe(leave.set)
        task.result()


@contextmanager
def locked(name: str) -> Iterator[shoal.Hold]:
    """Hold a lock. A detected loss raises `LockLost` only at the end of the block."""
    if not lock_slots.acquire(blocking=False):
        abort(503, "too many lock requests")
    try:
        with entered(store.lock(name, timeout=TIMEOUT)) as (hold, _):
            yield hold
    finally:
        lock_slots.release()


@contextmanager
def running(name: str, directory: str, servers: list[str], secret: str) -> Iterator[None]:
    """Run this process's server on a background thread. Each of `servers` is NAME=HOST:PORT."""
    global loop, server, store  # noqa: PLW0603
    loop = asyncio.new_event_loop()
    Thread(target=loop.run_forever, daemon=True).start()
    with entered(serve(name, directory, servers, secret)) as ((server, store), task):
        task.add_done_callback(exit_on_failure)
        try:
            yield
        finally:
            # A stopping coordinator would release the locks of handlers that still work.
            try:
                for _ in range(LOCK_REQUESTS_MAX):
                    lock_slots.acquire()
            except (KeyboardInterrupt, SystemExit):  # After a second signal, the locks expire.
                os._exit(1)


def exit_on_failure(task: Future[None]) -> None:
    if error := task.exception():
        logging.getLogger(__name__).critical("the Raft server failed", exc_info=error)
        os._exit(1)  # also ends the handlers, whose locks are no longer renewed


# --- the application

app = Flask(__name__)
app.config["MAX_CONTENT_LENGTH"] = 512 << 10


def text(body: str | bytes, status: int = 200) -> Response:
    return Response(body, status, mimetype="text/plain")


def read(key: str) -> bytes | None:
    result: Any = kv.decode_result(call(server.query(kv.encode_command(kv.Get(key)))))
    if isinstance(result, kv.Malformed):
        abort(400, str(result))
    return result.entry.value if result.entry else None


@app.get("/keys/<key>")
def get(key: str) -> Response:
    value = read(f"keys/{key}")
    return abort(404) if value is None else text(value)


@app.put("/keys/<key>")
def put(key: str) -> Response:
    call(store.put(f"keys/{key}", request.get_data()))
    return text("")


@app.post("/append/<key>")
def append(key: str) -> Response:
    suffix = request.get_data()
    with locked(f"locks/{key}") as hold:
        value = (read(f"keys/{key}") or b"") + suffix
        time.sleep(0.1)  # the work
        write = shoal.txn.put(f"keys/{key}", value)
        if not call(store.transact(write, when=[shoal.txn.holding(hold)])):
            abort(503, "the lock was lost")
    return text("")


@app.get("/ready")
def ready() -> Response:
    async def why_not() -> str:
        return server.why_not_ready()

    return text(reason := call(why_not()), 503 if reason else 200)


@app.errorhandler(RequestError)
def failed(error: RequestError) -> Response:
    return text(str(error), 504 if error.indeterminate else 503)  # Retry only a 503.


@app.errorhandler(shoal.LockTimeout)
def busy(_: shoal.LockTimeout) -> Response:
    return text("the lock is busy", 503)


@app.errorhandler(shoal.StoreRefused)
def refused(error: shoal.StoreRefused) -> Response:
    return text(str(error), 409)


@app.errorhandler(shoal.ShoalError)
@app.errorhandler(TimeoutError)
def interrupted(error: Exception) -> Response:
    return text(repr(error), 504)  # The request may have taken effect.


if __name__ == "__main__":
    parser = ArgumentParser(description=__doc__, formatter_class=RawTextHelpFormatter)
    parser.add_argument("port", type=int, help="the port of Flask's development server")
    parser.add_argument("name")
    parser.add_argument("directory")
    parser.add_argument("servers", nargs="+", help="NAME=HOST:PORT of each server, for Raft")
    args = parser.parse_args()
    if not any(each.startswith(f"{args.name}=") for each in args.servers):
        parser.error(f"the servers must include {args.name}=HOST:PORT")
    if not (secret := os.environ.get("SECRET")):
        sys.exit("set SECRET to the same value on all servers")
    logging.basicConfig(level=logging.INFO)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with suppress(KeyboardInterrupt), running(args.name, args.directory, args.servers, secret):
        app.run(port=args.port, use_reloader=False)
