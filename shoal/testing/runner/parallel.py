"""Seeds side by side: each core has its share of them.

One share stays in this process; forks of it take the others, as nothing of a test can be sent to a
new process.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable, Sequence
from multiprocessing.connection import wait
from typing import cast

#: Fewer seeds than this for each process are not worth a fork.
SHARE_MIN = 5

#: What a process tells when no seed fails there.
PASSED = b"passed"

Try = Callable[[int], object]


def check_all(check: Try, seeds: Sequence[int], *, look: Try) -> None:
    """Call `check` with each seed, and raise what it raises.

    Args:
        check: Raises an error with a report.
        seeds: The seeds.
        look: Only raises: for the other processes, whose failures are checked here.

    Raises:
        AssertionError: A seed fails only in another process.
        ChildProcessError: Something has ended another process.
    """
    count = _processes(len(seeds))
    forks = [_fork(look, seeds[number::count]) for number in range(1, count)]
    silent = [pipe for _, pipe in forks]
    failed: list[int] = []
    try:
        for seed in seeds[::count]:
            failed += _hear(silent, 0.0)
            if failed:
                break
            check(seed)
        while silent and not failed:
            failed += _hear(silent, None)
    finally:
        for process, pipe in forks:
            os.close(pipe)
            os.kill(process, signal.SIGKILL)  # not yet waited for, so the number is still its own
            os.waitpid(process, 0)
    for seed in failed:
        check(seed)
        raise AssertionError(
            f"seed {seed} fails, but not after other seeds: what does the test keep of a run?"
        )


def _processes(seeds: int) -> int:
    """Return how many processes share the seeds: one where a fork is not safe, or not wanted."""
    is_safe = sys.platform == "linux" and threading.active_count() == 1
    if not is_safe or "PYTEST_XDIST_WORKER" in os.environ:  # which has a process for each core
        return 1
    return max(1, min(len(os.sched_getaffinity(0)), seeds // SHARE_MIN))


def _fork(look: Try, seeds: Sequence[int]) -> tuple[int, int]:
    """Start a process for some seeds; return its number, and the pipe that tells which fails."""
    heard, told = os.pipe()
    process = os.fork()
    if process:
        os.close(told)
        return process, heard
    try:
        for seed in seeds:
            try:
                look(seed)
            except BaseException:  # noqa: BLE001 - the first process repeats it
                os.write(told, b"%d" % seed)
                break
        else:
            os.write(told, PASSED)
    finally:
        os._exit(0)


def _hear(silent: list[int], timeout: float | None) -> list[int]:
    """Return the seeds that fail in other processes, by pipes that have told nothing before."""
    failed = []
    for pipe in cast("list[int]", wait(silent, timeout)):
        silent.remove(pipe)
        told = os.read(pipe, 100)
        if not told:
            raise ChildProcessError("a process that tried some of the seeds was ended")
        if told != PASSED:
            failed.append(int(told))
    return failed
