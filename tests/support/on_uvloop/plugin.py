"""Runs tests and their processes on uvloop, and fails a test that runs asyncio's own loop."""

import asyncio
import inspect
import os
import subprocess
from pathlib import Path

import pytest

import shoal.testing
from tests.support.on_uvloop.sitecustomize import install

SIMULATOR = Path(shoal.testing.__file__).parent


def pytest_configure():
    """Many tests replace `PYTHONPATH`, so each process's path is extended when it starts."""
    start = subprocess.Popen.__init__

    def on_uvloop(process, *arguments, env=None, **options):
        env = dict(os.environ if env is None else env)
        folders = env.get("PYTHONPATH"), str(Path(__file__).parent)
        env["PYTHONPATH"] = os.pathsep.join(filter(None, folders))
        start(process, *arguments, env=env, **options)

    subprocess.Popen.__init__ = on_uvloop
    install()


def pytest_collection_modifyitems(config, items):
    config.hook.pytest_deselected(items=list(filter(is_simulated, items)))
    items[:] = [item for item in items if not is_simulated(item)]


def is_simulated(item):
    """Return whether `shoal.testing.faults` has wrapped the test, and so supplies its loop."""
    function = getattr(item, "function", None)
    return inspect.isfunction(function) and SIMULATOR in Path(inspect.getfile(function)).parents


@pytest.fixture(autouse=True)
def _forbid_asyncios_loop():
    """Subclasses are Shoal's own loops: that of the runtime's I/O thread, and the simulator's."""
    run_forever, loops = asyncio.BaseEventLoop.run_forever, []

    def recorded(loop):
        loops.append(type(loop))
        run_forever(loop)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(asyncio.BaseEventLoop, "run_forever", recorded)
        yield
    assert asyncio.SelectorEventLoop not in loops, "despite --uvloop, the test ran asyncio's loop"
