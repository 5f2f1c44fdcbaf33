"""The engine after a fork that runs no hook, and under gevent."""

import inspect
import subprocess
import sys

import pytest

from tests.support.environment import ENVIRONMENT

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

PRELUDE = """
import asyncio, ctypes, os, signal, time, warnings
from shoal.base.engine import backend
from shoal.errors import NotRunning

warnings.filterwarnings("ignore", ".*multi-threaded", DeprecationWarning)
signal.alarm(60)

def in_child(fork, work):
    if not (child := fork()):
        signal.alarm(30)
        print(work(), flush=True)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0
"""
PATCH = "from gevent import monkey; monkey.patch_all()"


def output(*parts):
    if PATCH in parts:
        pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore:Monkey", "-c", "\n".join(map(inspect.cleandoc, parts))]
    done = subprocess.run(command, env=ENVIRONMENT, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def test_a_child_of_a_fork_in_c_refuses_the_parents_engine_and_starts_its_own():
    text = """
        def work():
            try:
                return engine.ask(lambda: "inherited")
            except NotRunning:
                own = backend.acquire_thread()
                backend.release_thread(engine)
                return own.ask(lambda: "own")

        engine = backend.acquire_thread()
        time.sleep(0.2)  # The thread must not be waiting for the GIL during the fork.
        in_child(ctypes.PyDLL(None).fork, work)
        print(engine.ask(lambda: "parent"))
    """
    assert output(PRELUDE, text) == "own\nparent\n"


def test_greenlets_share_an_engine_if_gevent_patches_after_the_import():
    text = """
        import gevent

        def work():
            engine = backend.acquire_thread()
            engine.wait(asyncio.sleep(0.01))
            assert asyncio._get_running_loop() is None
            return engine

        print(len({each.get() for each in [gevent.spawn(work) for _ in range(3)]}))
    """
    assert output(PRELUDE, PATCH, text) == "1\n"


def test_the_engines_greenlet_runs_nothing_in_a_forked_child():
    text = """
        def tick():
            ticks.add(os.getpid())
            asyncio.get_running_loop().call_later(0.01, tick)

        def work():
            time.sleep(0.2)
            return os.getpid() in ticks

        engine, ticks = backend.acquire_thread(), set()
        engine.ask(tick)
        in_child(os.fork, work)
        ticks.clear()
        print(work())
    """
    assert output(PATCH, PRELUDE, text) == "False\nTrue\n"
