"""Reads a backup in steps, between which the application thread runs its other jobs."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from io import BytesIO

from raft.statemachine.applying.chunks import SnapshotCancelled
from shoal.drivers.raft_driver.runner import Runner
from shoal.drivers.raft_driver.snapshots import read_step
from shoal.drivers.raft_driver.status import is_stalled, problem_after


async def take_backup(
    runner: Runner, read: Callable[[Callable[[], bytes]], Awaitable[bytes]]
) -> bytes:
    """Return a backup. `read` runs its first step, which fixes the state that it holds."""
    while True:
        # This only creates a generator, whose steps run on the application thread.
        source, data = runner.applier.open_backup(), BytesIO()
        async with runner.snapshots.paused(source.close, partial(_is_stalled, runner)):
            # If the leader's snapshot replaces the state, the backup starts again.
            with suppress(SnapshotCancelled):
                chunks: list[bytes | None] = [await read(source.__next__)]
                while chunks[-1] is not None:
                    data.writelines(filter(None, chunks))  # One `join` would block the loop.
                    step = partial(read_step, source, time.monotonic())
                    chunks = await runner.call(runner.worker, step)
                data.writelines(filter(None, chunks))
                return data.getvalue()


def _is_stalled(runner: Runner) -> bool:
    is_writing = runner.snapshots.is_write_stalled(problem_after(runner))
    return is_writing or is_stalled(runner, runner.worker)
