"""Correct programs run, seeds repeat, and nothing of a simulation outlives it."""

import asyncio
import datetime as dt
import logging
import logging.handlers
import os
import random
import signal
import socket
import sys
import tempfile
import threading
import time
from contextlib import suppress
from itertools import count
from types import ModuleType

import pytest

import shoal
from shoal.testing import faults
from shoal.testing.patches.aliases import aliases
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import simulate, story, write_module

pytestmark = pytest.mark.slow


def test_every_clock_is_virtual_and_datetime_is_the_real_class():
    real = dt.datetime

    def program():
        time.sleep(61.0)
        assert type(dt.datetime.now(dt.UTC)) is dt.datetime is real
        print(dt.datetime.now(dt.UTC), time.strftime("%F %T", time.gmtime()))
        assert time.localtime() == time.localtime(time.time())
        assert time.process_time() == time.perf_counter() == 61.0

    printed = simulate(program, seconds=70).printed
    assert printed == ["2026-01-01 00:01:01+00:00 2026-01-01 00:01:01"]


def test_every_source_of_randomness_repeats():
    def program():
        print(random.Random().random(), os.urandom(4), tempfile.mktemp(dir=""))
        random.seed()
        print(random.random())

    one, same, other = (simulate(program, seed=seed).printed for seed in (1, 1, 2))
    assert one == same
    assert not set(one) & set(other)


def test_a_set_of_tasks_has_the_same_order_in_each_run():
    async def program():
        done, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(1, n)) for n in range(30)])
        program.tasks = done  # so that the next run's tasks get other addresses
        print([task.result() for task in done])

    assert simulate(program).printed == simulate(program).printed


LIBRARY = """
import logging, os, socket, threading, time
from time import monotonic

log = logging.getLogger("encoder")
KEPT = [time.sleep, open, os.environ, threading.Lock, socket.getaddrinfo, print]
"""


def test_a_library_imported_during_a_run_keeps_no_replacement(tmp_path, monkeypatch):
    write_module(monkeypatch, tmp_path / "site-packages", "encoder", LIBRARY, load=False)

    async def program():
        import encoder  # noqa: PLC0415

        print(encoder.monotonic())

    assert simulate(program).printed == ["0.0"]
    encoder = sys.modules["encoder"]
    real = [time.sleep, open, os.environ, threading.Lock, socket.getaddrinfo, print, time.monotonic]
    assert list(map(id, [*encoder.KEPT, encoder.monotonic])) == list(map(id, real))
    assert encoder.log is logging.getLogger("encoder")


@pytest.mark.slow
def test_a_client_that_has_written_can_leave():
    async def program(name):
        async with shoal.Node(name, directory="data", expect=1):
            await asyncio.Event().wait()

    async def write(cluster):
        async with shoal.Node("writer", join=cluster.hosts) as node:
            await node.put("key", b"value")
        assert cluster._world.keys() == ["key"]

    simulate(program, seconds=3, then=write)


def test_the_determinism_check_names_the_first_difference(monkeypatch):
    runs = count()

    async def test(cluster):
        number = next(runs)
        await cluster.run(lambda: print(f"same\nrun {number}"), virtual_minutes=1)

    with pytest.raises(AssertionError, match="seed 1 is not deterministic") as error:
        faults(servers=1, seeds=1, check_determinism=True)(test)()
    assert "n1 prints run 0\n  second     0.000 s  n1 prints run 1" in str(error.value)

    async def repeatable(cluster):
        await cluster.run(lambda: print(random.random(), os.getcwd()), virtual_minutes=1)  # noqa: PTH109
        next(runs)

    monkeypatch.setenv("SHOAL_CHECK_DETERMINISM", "1")
    faults(seeds=1)(repeatable)()
    assert next(runs) == 4


@pytest.mark.parametrize(("text", "runs"), [("3", 3), ("7-8", 2), ("0", None), ("many", None)])
def test_the_environment_chooses_the_seeds(text, runs, monkeypatch):
    done = []

    async def test(cluster):
        await cluster.run(do_nothing, virtual_minutes=2)
        done.append(cluster)

    monkeypatch.setenv("SHOAL_SEEDS", text)
    if runs is None:
        with pytest.raises(ValueError, match="SHOAL_SEEDS must be"):
            faults(test)()
    else:
        faults(test)()
        assert len(done) == runs


async def do_nothing():
    """Do nothing."""


# --- SIGTERM


async def with_loop_handler():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    await stop.wait()
    print("cleans up")


async def cancelling_all_tasks():
    def cancel():
        for task in asyncio.all_tasks():
            task.cancel()

    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, cancel)
    with suppress(asyncio.CancelledError):
        await asyncio.sleep(100)
    print("cleans up")


def with_flag():
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    stop.wait()
    print("cleans up")


def exiting():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))
    try:
        time.sleep(100)
    finally:
        if time.monotonic() < 11:
            print("cleans up")


def pausing():
    signal.signal(signal.SIGTERM, lambda *_: None)
    signal.pause()
    print("cleans up")


@pytest.mark.parametrize(
    "program", [with_loop_handler, cancelling_all_tasks, with_flag, exiting, pausing]
)
def test_sigterm_runs_the_handler_of_one_process(program):
    lines = story(simulate(program, Fault(10, "terminate", "n1", 3), hosts=2))
    assert lines[3:] == ["n1 receives SIGTERM", "n1 prints cleans up", "n1 has ended", "n1 starts"]


@pytest.mark.parametrize(("handler", "killed"), [(signal.SIG_DFL, 10), (signal.SIG_IGN, 13)])
def test_a_process_that_does_not_handle_sigterm_is_killed(handler, killed):
    def program():
        signal.signal(signal.SIGTERM, handler)
        time.sleep(100)

    assert (killed, "n1", "is killed") in simulate(program, Fault(10, "terminate", "n1", 3)).story


def test_a_lazy_class_attribute_of_a_library_is_not_resolved():
    class Lazy:
        def __getattr__(self, name):
            raise ModuleNotFoundError(name)  # as `six.moves` does for a missing module

    module = ModuleType("library")
    module.__file__ = "/site-packages/library.py"
    module.Moves = type("Moves", (), {"gdbm": Lazy(), "__module__": "library"})

    assert list(aliases([module], {})) == []


@pytest.mark.slow
def test_a_nodes_log_records_reach_only_the_handlers_of_its_own_process():
    logs = {}

    async def program(name, others):
        handler = logging.handlers.BufferingHandler(capacity=1000)
        logging.basicConfig(level=logging.INFO, handlers=[handler])
        logs[name] = handler.buffer
        async with shoal.Node(name, directory=name, join=others, expect=3):
            await asyncio.sleep(100)

    simulate(program, hosts=3, seconds=5)

    for name, records in logs.items():
        lines = [record.getMessage() for record in records]
        assert any("the leader is" in line for line in lines)
        assert {line.partition(":")[0] for line in lines} == {name}
    assert len(logs) == 3


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_handler_from_a_simulation_does_not_block_logging_in_a_forked_process():
    handlers = []
    simulate(lambda: handlers.append(logging.StreamHandler()), seconds=1)

    child = os.fork()
    if not child:
        thread = threading.Thread(target=logging.getLogger, args=["forked"], daemon=True)
        thread.start()
        thread.join(10)
        os._exit(thread.is_alive())

    assert handlers
    assert os.waitpid(child, 0)[1] == 0


@pytest.fixture
def library_logger():
    """A logger that was created before the simulation, as by the import of an installed package."""
    yield logging.getLogger("installed.client")
    for name in ("installed", "installed.client"):
        logging.root.manager.loggerDict.pop(name)


@pytest.mark.parametrize(
    "silence",
    [
        lambda: logging.getLogger("installed").setLevel(logging.WARNING),
        lambda: setattr(logging.getLogger("installed"), "propagate", False),
        lambda: setattr(logging.getLogger("installed.client"), "disabled", True),
        lambda: logging.getLogger("installed.client").addFilter(lambda _: False),
    ],
)
def test_a_process_configures_a_library_logger_only_for_itself(library_logger, silence):
    async def program(name):
        logging.basicConfig(level=logging.INFO, stream=sys.stdout, format="%(message)s")
        if name == "n1":
            silence()
        await asyncio.sleep(0.5)
        library_logger.info(name)

    assert simulate(program, hosts=2, seconds=1).printed == ["n2"]
    assert library_logger.getEffectiveLevel() == logging.root.level


def test_a_library_logger_uses_the_handlers_of_the_process_and_of_the_test(library_logger):
    test_handler = logging.handlers.BufferingHandler(capacity=10)
    library_logger.addHandler(test_handler)
    library_logger.setLevel(logging.DEBUG)

    def program(name):
        logging.getLogger("installed").addHandler(logging.StreamHandler(sys.stdout))
        library_logger.debug(name)

    assert simulate(program, hosts=2, seconds=1).printed == ["n1", "n2"]
    assert [record.msg for record in test_handler.buffer] == ["n1", "n2"]


def test_a_library_logger_follows_a_change_of_the_root_level(library_logger):
    def program():
        library_logger.info("before")
        logging.basicConfig(level=logging.INFO, stream=sys.stdout, format="%(message)s")
        library_logger.info("after")

    assert simulate(program, seconds=1).printed == ["after"]
