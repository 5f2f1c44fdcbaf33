"""Runs a command's main coroutine, cancels it on signals, and reports slow operations."""

from __future__ import annotations

import asyncio
import signal
import sys
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from typing import Any

from shoal.base.platforms import add_signal_handler, run_server, signals
from shoal.base.process.exit_codes import SIGNALLED
from shoal.base.process.platforms import is_pollable_pipe
from shoal.base.process.terminal import PROGRESS_DELAY


def run(work: Coroutine[Any, Any, int]) -> int:
    """Run a coroutine and return its exit code; SIGTERM and SIGHUP cancel it, as Ctrl-C does."""
    came: list[int] = []
    try:
        return run_server(_cancelled_by_signals(work, came))
    except asyncio.CancelledError:
        return SIGNALLED + (came[0] if came else signal.SIGTERM)


async def _cancelled_by_signals(work: Coroutine[Any, Any, int], came: list[int]) -> int:
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None

    def end(number: int) -> None:
        came.append(number)
        task.cancel()

    for number in signals("SIGTERM", "SIGHUP"):
        if signal.getsignal(number) is not signal.SIG_IGN:  # as with `nohup`
            add_signal_handler(loop, number, end, number)
    return await work


@contextmanager
def report_if_slow(text: str) -> Iterator[None]:
    """Print `text` on standard error if the block takes longer than `PROGRESS_DELAY` seconds."""
    loop = asyncio.get_running_loop()
    timer = loop.call_later(PROGRESS_DELAY, lambda: print(text, file=sys.stderr, flush=True))
    try:
        yield
    finally:
        timer.cancel()


@contextmanager
def ended_with_its_reader() -> Iterator[None]:
    """Interrupt the `with` block if standard output is a pipe whose other end is closed.

    The block is interrupted by cancelling the current task. The closed pipe is detected even if the
    block prints nothing.

    Raises:
        BrokenPipeError: The process that reads the pipe, such as `head`, has exited.
    """
    loop, task = asyncio.get_running_loop(), asyncio.current_task()
    assert task is not None
    try:
        output = sys.stdout.fileno()
        is_pipe = is_pollable_pipe(output)
    except OSError:  # not a file, or closed
        is_pipe = False
    if not is_pipe:
        yield
        return
    is_gone = False

    def end() -> None:
        nonlocal is_gone
        is_gone = True
        loop.remove_reader(output)
        task.cancel()

    # The write end of a pipe becomes readable only when the reader has closed the pipe.
    loop.add_reader(output, end)
    try:
        yield
    except asyncio.CancelledError:
        if is_gone:
            raise BrokenPipeError from None
        raise
    finally:
        loop.remove_reader(output)
