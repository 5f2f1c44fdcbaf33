"""A process receives a signal while it has each kind of hold, on both `DriverCoordinator`s.

It runs the third server of a cluster. No hold expires during a test, so a hold that the other
servers can take afterwards was released while its work could continue.
"""

import asyncio
import signal
import socket
import subprocess
import sys
import time
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager, suppress

import pytest

import kvstore as kv
import shoal.sync
from raft import Config
from raft.statemachine import MemoryStorage
from shoal.drivers import RaftDriver
from tests.manual import ROOT

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

TTL = 600
CONFIG = Config(election_timeout=0.3, heartbeat_interval=0.05)


def recipes(store, **options):
    return [
        store.lock("lock", ttl=TTL, **options),
        store.lock("document", ttl=TTL, shared=not options, **options),
        store.semaphore("permit", 1, ttl=TTL, **options),
        store.election("leader", ttl=TTL).lead(**options),
        store.queue("jobs", ttl=TTL).take(**options),
    ]


@asynccontextmanager
async def serve(name, udp, ports):
    def send(to, data):
        udp.sendto(data, ("127.0.0.1", ports["abc".index(to)]))

    loop, disk = asyncio.get_running_loop(), MemoryStorage()
    server = RaftDriver(kv.Replica(), name, disk, send=send, initial=list("abc"), config=CONFIG)
    async with server:
        loop.add_reader(udp, lambda: server.receive(udp.recv(65536)))
        try:
            async with shoal.DriverCoordinator(server, limits=None, grace=25) as store:
                yield store
        finally:
            loop.remove_reader(udp)


async def hold_all(store):
    async with store.lock("finished", ttl=TTL):
        pass
    await (acquired := store.lock("acquired", ttl=TTL)).acquire()
    try:
        async with AsyncExitStack() as stack:
            for recipe in recipes(store):
                await stack.enter_async_context(recipe)
            print("holding", flush=True)
            await asyncio.sleep(TTL)
    finally:
        await acquired.release()


def cancel_on_sigterm():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)


async def in_the_main_task(service):
    cancel_on_sigterm()
    async with service as store:
        await hold_all(store)


async def in_a_task_group(service):
    cancel_on_sigterm()
    async with service as store, asyncio.TaskGroup() as tasks:
        tasks.create_task(hold_all(store))


async def beside_the_coordinators_task(service):
    async def run():
        async with service as store:
            started.set_result(store)
            await asyncio.sleep(TTL)

    cancel_on_sigterm()
    started, task = asyncio.Future(), asyncio.create_task(run())
    await asyncio.gather(hold_all(await started))
    await task


def blocking(service):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with shoal.sync.DriverCoordinator(service) as store, ExitStack() as stack:
        with store.lock("finished", ttl=TTL):
            pass
        (acquired := store.lock("acquired", ttl=TTL)).acquire()
        try:
            for recipe in recipes(store):
                stack.enter_context(recipe)
            print("holding", flush=True)
            while True:  # A signal that arrives just before a sleep is handled only after it.
                time.sleep(0.05)
        finally:
            acquired.release()


def main(program, loop, descriptor, *ports):
    signal.signal(signal.SIGINT, signal.default_int_handler)  # A shell's background job ignores it.
    with socket.socket(fileno=descriptor) as udp:
        service = serve("c", udp, ports)
        with suppress(KeyboardInterrupt, asyncio.CancelledError):
            if loop is None:
                program(service)
            else:
                __import__(loop).run(program(service))


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM], ids=["SIGINT", "SIGTERM"])
@pytest.mark.parametrize(
    ("program", "loop"),
    [
        ("in_the_main_task", "asyncio"),
        ("in_a_task_group", "asyncio"),
        ("beside_the_coordinators_task", "asyncio"),
        ("beside_the_coordinators_task", "uvloop"),
        ("blocking", None),
    ],
)
def test_a_signal_passes_no_hold_on(program, loop, number):
    pytest.importorskip(loop or "asyncio")
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in "abc"]
        for udp in sockets:
            udp.bind(("127.0.0.1", 0))
        ports, descriptor = [udp.getsockname()[1] for udp in sockets], sockets[2].fileno()
        code = f"from {__name__} import *; print('imported', flush=True);"
        code += f"main({program}, {loop!r}, {descriptor}, *{ports})"
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        command = [sys.executable, "-c", code]
        holder = stack.enter_context(
            subprocess.Popen(command, cwd=ROOT, pass_fds=[descriptor], **pipes)
        )
        stack.callback(holder.kill)
        for name, udp in zip("ab", sockets, strict=False):
            store = stack.enter_context(shoal.sync.DriverCoordinator(serve(name, udp, ports)))
        # The first election needs all three, and the imports can outlast a request's timeout.
        assert holder.stdout.readline() == "imported\n", holder.stderr.read()
        store.queue("jobs").put(b"")
        assert holder.stdout.readline() == "holding\n", holder.stderr.read()

        holder.send_signal(number)
        log = holder.communicate(timeout=50)[1]

        assert holder.returncode == 0, log
        with store.lock("finished", timeout=0):
            pass
        for recipe in *recipes(store, timeout=0), store.lock("acquired", timeout=0):
            with pytest.raises(shoal.LockTimeout), recipe:
                pass
        assert log.count("to expire") == 6, log
        assert "Traceback" not in log
