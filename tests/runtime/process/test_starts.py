"""A cancellation during the start of a lock's command, a handler or a check."""

from __future__ import annotations

import asyncio
import os
import shlex
from functools import partial

import pytest

from shoal.base.process.child_process import supervise
from shoal.runtime.serf.handlers import run_script
from shoal.runtime.servers.consul.checks import script as script_check
from tests.support.children import is_alive, written
from tests.support.waiting import until as eventually

pytestmark = pytest.mark.real_time

SHELL = ["sh", "-c"]

STARTS = {
    "under a lock": lambda line: supervise(line, os.environ, 0.1),
    "a handler of Serf": lambda line: run_script(shlex.join(line), {}, b""),
    "a check of Consul": lambda line: script_check.execute(line, script_check.Tail(100)),
}


@pytest.mark.parametrize("name", STARTS)
def test_a_cancellation_during_the_start_ends_the_commands_children(name, tmp_path, monkeypatch):
    note = tmp_path / "pid"
    line = [*SHELL, f"sleep 60 & echo $! > {note}; wait"]

    async def story():
        loop = asyncio.get_running_loop()

        def cancel():
            written(note)  # This blocks the loop, so the start cannot complete.
            task.cancel()

        def start(original, *arguments, **options):
            loop.call_soon(cancel)
            return original(*arguments, **options)

        for method in "subprocess_exec", "subprocess_shell":
            monkeypatch.setattr(loop, method, partial(start, getattr(loop, method)))
        task = asyncio.create_task(STARTS[name](line))
        await asyncio.wait([task], timeout=10)
        assert task.cancelled()
        await eventually(lambda: not is_alive(int(written(note))), timeout=10)

    asyncio.run(story())
