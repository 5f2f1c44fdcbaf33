"""The operating system features that the simulator provides or rejects."""

from __future__ import annotations

import asyncio
import importlib
import inspect
import logging
import multiprocessing
import os
import platform
import signal
import socket
import subprocess
import sys
import time
import urllib.request
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from shoal.testing import CannotSimulate, Cluster
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.process import outside
from tests.runtime.testing.support import simulate

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    """An address that must never be contacted."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.getsockname()[1]}/"
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def run(program: Callable[[], Any]) -> None:
    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)

    play(test, 1, ("n1",))


async def ask_by_aiohttp(url: str) -> None:
    async with aiohttp.ClientSession() as session:
        await session.get(url)


NO_PROXY = urllib.request.ProxyHandler({})


def port(url: str) -> int:
    return int(url.split(":")[2].strip("/"))


def fork_with_terminal(_: str) -> None:
    if os.forkpty()[0] == 0:  # reached only if the guard is missing
        with outside():
            os._exit(0)


@pytest.mark.parametrize(
    ("use", "instead"),
    [
        (lambda _: ThreadPoolExecutor().submit(time.sleep, 1.0).result(), "`asyncio.to_thread`"),
        (lambda _: ProcessPoolExecutor().submit(time.time), "as a function"),
        (lambda _: multiprocessing.Process(target=time.time).start(), "as a function"),
        (lambda _: multiprocessing.get_context("spawn").Pool(1), "as a function"),
        (lambda _: os.system("true"), "as a function"),
        (lambda _: os.posix_spawnp("true", ["true"], {}), "as a function"),
        (fork_with_terminal, "as a function"),
        (lambda _: os.execl("./missing", "missing"), "exit with"),
        (lambda _: os.execle("./missing", "missing", {}), "exit with"),
        pytest.param(
            lambda _: signal.pidfd_send_signal(-1, 0),
            "`os.kill`",
            marks=pytest.mark.skipif(
                not hasattr(signal, "pidfd_send_signal"), reason="this Python lacks the function"
            ),
        ),
        (lambda _: subprocess.run(["true"]), "as a function"),  # noqa: PLW1510
        (lambda _: asyncio.create_subprocess_exec("true"), "as a function"),
        (lambda _: signal.alarm(1), "`asyncio.timeout`"),
        (lambda _: asyncio.open_connection("payments.invalid", 80), 'the host "test"'),
        (lambda _: asyncio.open_unix_connection("socket"), "use TCP"),
        (lambda _: socket.socket(socket.AF_UNIX), "use TCP"),
        (lambda _: socket.socket(socket.AF_INET, socket.SOCK_RAW), "use TCP or UDP"),
        (lambda _: asyncio.get_running_loop().add_reader(0, print), "inside the program"),
        (lambda url: socket.create_connection(("localhost", port(url))), "`asyncio.to_thread`"),
    ],
)
def test_unsupported_features_name_an_alternative(
    use: Callable[[str], Any], instead: str, url: str
) -> None:
    async def program() -> None:
        try:
            result = use(url)
            if inspect.isawaitable(result):
                await result
        except BaseException:  # noqa: BLE001 - no program can hide it
            await asyncio.sleep(1000)

    with pytest.raises(Failed) as failed:
        run(program)
    assert isinstance(failed.value.__cause__, CannotSimulate)
    assert instead in str(failed.value.__cause__)


@pytest.mark.parametrize(
    "use",
    [
        lambda url: asyncio.open_connection("127.0.0.1", port(url)),
        lambda url: asyncio.to_thread(socket.create_connection, ("localhost", port(url))),
        lambda url: asyncio.to_thread(urllib.request.build_opener(NO_PROXY).open, url),
        ask_by_aiohttp,
    ],
)
def test_a_simulated_socket_does_not_reach_a_real_server(use, url):
    errors = []

    async def program():
        try:
            await use(url)
        except OSError as error:
            errors.append(error)

    run(program)
    assert len(errors) == 1


def test_time_passes_for_a_program_that_polls_without_sleeping() -> None:
    seen = []

    async def poll() -> None:
        came = asyncio.Event()
        asyncio.get_running_loop().call_later(0.5, came.set)
        while not came.is_set():  # noqa: ASYNC110 - as programs do it
            await asyncio.sleep(0)
        seen.append(time.monotonic())

    run(poll)
    assert len(seen) == 1


def test_a_program_may_want_signals() -> None:
    before = signal.getsignal(signal.SIGTERM)

    async def program() -> None:
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, print)
        signal.signal(signal.SIGTERM, signal.SIG_IGN)

    run(program)
    assert signal.getsignal(signal.SIGTERM) == before


HELPER = """
import datetime as dt
from datetime import datetime
from time import monotonic, sleep, time

def look():
    begun = monotonic()
    sleep(5.0)
    assert isinstance(dt.datetime(2020, 1, 1), datetime)
    return datetime.now(dt.UTC).year, int(time()), monotonic() - begun
"""


@pytest.mark.slow
def test_modules_that_have_clocks_of_their_own_see_virtual_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "helper_with_clocks.py").write_text(HELPER)
    monkeypatch.syspath_prepend(tmp_path)
    seen: list[Any] = []
    clocks: list[Callable[[], float]] = []

    async def program() -> None:
        helper = importlib.import_module("helper_with_clocks")  # the first time it is simulated
        seen.append(helper.look())
        clocks.append(helper.time)

    run(program)
    run(program)

    assert seen == [(2026, 1767225605, 5.0)] * 2
    assert clocks[0]() == pytest.approx(time.time(), abs=100)


CACHE = """
import time

class Cache:
    def __init__(self, ttl, timer=time.monotonic, *, sleep=time.sleep):
        self.timer, self.sleep = timer, sleep
"""


def test_a_library_with_a_clock_as_a_default_has_virtual_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = tmp_path / "site-packages"
    installed.mkdir()
    (installed / "cache_with_timer.py").write_text(CACHE)
    monkeypatch.syspath_prepend(installed)
    library = importlib.import_module("cache_with_timer")

    def program() -> None:
        cache = library.Cache(1.0)
        cache.sleep(5.0)
        assert cache.timer() == 5.0

    run(program)
    assert library.Cache(1.0).timer is time.monotonic


def test_every_way_of_writing_output_is_captured(caplog: pytest.LogCaptureFixture) -> None:
    def program(name: str) -> None:
        logging.basicConfig(stream=sys.stdout, level=logging.INFO, format="%(message)s")
        logging.getLogger("shop").info("logs")
        sys.stdout.write("writes ")
        sys.stdout.writelines(["a line\n", "and "])
        print("prints")
        sys.stdout.flush()
        sys.stdout.buffer.write(b"bytes\n")
        sys.stderr.write("fails\n")

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.1)
        sys.stdout.write("the test's own\n")
        assert cluster.printed == ["logs", "writes a line", "prints", "and bytes"] * 2
        assert (0.0, "n2", "reports fails") in cluster.story

    before = sys.stdout, logging.root.level, logging.root.handlers, logging.root.parent
    play(test, 1, ("n1", "n2"))
    assert before == (sys.stdout, logging.root.level, logging.root.handlers, logging.root.parent)
    assert caplog.messages == ["logs"] * 2


@pytest.mark.slow
def test_each_process_has_a_name_and_a_number() -> None:
    def program(name: str) -> None:
        assert {socket.gethostname(), socket.getfqdn(), platform.node(), os.uname()[1]} == {name}
        assert name not in platform.platform()
        print(socket.gethostbyname(name), os.getpid(), uuid.uuid1())
        with pytest.raises(ProcessLookupError):
            os.kill(os.getpid() + 1, signal.SIGKILL)  # nobody's, whoever has it in reality
        os.killpg(os.getpgrp(), signal.SIGTERM)

    async def test(cluster: Cluster) -> None:
        await cluster.run(program, virtual_minutes=0.02)

    before = os.getpid(), socket.gethostname()
    lines, again = (play(test, 1, ("n1", "n2")).printed for _ in range(2))
    assert lines == again
    addresses, numbers, ids = zip(*map(str.split, lines), strict=True)
    assert set(addresses) == {"127.0.1.1", "127.0.1.2"}
    assert len(set(numbers)) == len(set(ids)) == 4
    assert before == (os.getpid(), socket.gethostname())


@pytest.mark.slow
@pytest.mark.parametrize("is_blocking", [False, True])
def test_a_program_that_is_cancelled_is_started_again(is_blocking: bool) -> None:
    async def work() -> None:
        task = asyncio.current_task()
        assert task is not None
        task.cancel()
        await asyncio.sleep(1.0)

    async def test(cluster: Cluster) -> None:
        program = (lambda: asyncio.run(work())) if is_blocking else work
        await cluster.run(program, virtual_minutes=0.025)
        assert ("n1", "ends with CancelledError: ") in [event[1:] for event in cluster.story]
        assert sum(what == "starts" for *_, what in cluster.story) == 2

    play(test, 1, ("n1",))


def test_a_ready_task_keeps_its_order_relative_to_other_callbacks():
    async def main():
        loop, order = asyncio.get_running_loop(), []

        async def step(number):
            order.append(number)

        tasks = []
        for number in range(0, 10, 2):
            tasks.append(asyncio.create_task(step(number)))
            loop.call_soon(order.append, number + 1)
        await asyncio.gather(*tasks)
        print(*order)
        await asyncio.Future()

    assert simulate(main, seconds=1).printed == ["0 1 2 3 4 5 6 7 8 9"]


def test_scheduled_methods_of_tasks_keep_their_order():
    async def program():
        order = []
        task = asyncio.create_task(asyncio.sleep(0.5))
        for number in range(10):
            callback = lambda _, number=number: order.append(number)  # noqa: E731
            asyncio.get_running_loop().call_soon(task.add_done_callback, callback)
        await asyncio.sleep(1.0)
        print(order)

    assert simulate(program, seconds=2).printed == [str(list(range(10)))]


@pytest.mark.parametrize("waits", [False, True])
def test_both_new_and_woken_tasks_are_shuffled(waits):
    async def program():
        order, event = [], asyncio.Event()

        async def append(number):
            if waits:
                started.append(number)
                await event.wait()
            order.append(number)

        started = [] if waits else list(range(10))
        tasks = [asyncio.create_task(append(number)) for number in range(10)]
        await asyncio.sleep(0.5)
        event.set()
        await asyncio.wait(tasks)
        print(order == started)

    assert simulate(program, seconds=2).printed == ["False"]
