"""Runs a child command, and terminates its whole process group on cancellation.

A command is often a script whose children do the work. Signals are therefore sent to the command's
whole process group, not just to the command. When the command exits, the remaining processes of the
group are terminated.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress

from shoal.base.process.exit_codes import SIGNALLED
from shoal.base.process.platforms import kill_group
from shoal.base.process.subprocesses import start
from shoal.base.process.watchdog import watchdog
from shoal.errors import describe_os_error

#: Seconds that a command has to exit after SIGTERM or SIGINT, before it receives SIGKILL.
GRACE = 5.0

#: A shell's exit codes for a command that does not exist and for a command that cannot be executed.
NOT_FOUND, NOT_EXECUTABLE = 127, 126

#: The interval in seconds between checks of whether a process group has exited (`_PAUSE`), and the
#: maximum seconds to wait for the process group after SIGKILL (`_REMOVAL`).
_PAUSE, _REMOVAL = 0.02, 2.0

#: Signals that are forwarded to the command, and followed by SIGKILL if the command is still
#: running after `GRACE` seconds. The signals in `_PASSED` are only forwarded.
_STOPPING = ("SIGINT", "SIGTERM")
_PASSED = ("SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH")


async def supervise(
    line: Sequence[str], environment: Mapping[str, str], limit: float = GRACE
) -> int:
    """Run a command and return its exit code.

    A cancellation ends the command first, and sends SIGKILL after `limit` seconds at the latest.
    """
    started: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    grace = min(GRACE, limit)

    async def end(process: asyncio.subprocess.Process) -> None:
        await asyncio.shield(asyncio.to_thread(end_group, process.pid, grace=grace))

    with watchdog(grace) as watch, _without_pauses() as terminal, ExitStack() as forwarding:
        # The command already runs before the next call returns, and must not outlive this process.
        forwarding.enter_context(_signals_passed_on(started))
        try:
            starting = asyncio.create_subprocess_exec(
                *line, env=environment, process_group=0 if hasattr(os, "killpg") else None
            )
            process = await start(starting, end)
        except FileNotFoundError:
            print(f"command not found: {line[0]!r}", file=sys.stderr)
            return NOT_FOUND
        except OSError as error:  # not an executable, or no permission
            print(f"{line[0]!r} can't be run: {describe_os_error(error)}", file=sys.stderr)
            return NOT_EXECUTABLE
        watch(group := process.pid)
        started.set_result(group)
        if terminal is not None:
            _give(terminal, group)
        try:
            with forwarding:
                code = await process.wait()
            await asyncio.to_thread(end_group, group, grace=GRACE)
        except BaseException:  # also while the command's children are ending
            await end(process)
            raise
    return code if code >= 0 else SIGNALLED - code


def end_group(group: int, reap: Callable[[], object] = lambda: None, grace: float = GRACE) -> None:
    """Send SIGTERM to a process group, and SIGKILL if the group remains after `grace` seconds.

    Args:
        group: The process group ID, which is the PID of the group leader.
        reap: A function that collects the exit status of the group leader. The function is needed
            only if no other code waits for the group leader. Until its exit status is collected, an
            exited leader remains a zombie and keeps the group in existence.
        grace: The seconds between the two signals.
    """
    if not hasattr(os, "killpg"):  # Windows has no process groups
        kill_group(group)
        return
    for number, timeout in ((signal.SIGTERM, grace), (signal.SIGKILL, _REMOVAL)):
        until = time.monotonic() + timeout
        try:
            os.killpg(group, number)
            while time.monotonic() < until:
                reap()
                os.killpg(group, 0)
                time.sleep(_PAUSE)
        except (ProcessLookupError, PermissionError):  # exited, or now owned by another user
            return


@contextmanager
def _signals_passed_on(group: asyncio.Future[int]) -> Iterator[None]:
    """Forward signals to the child's process group during the `with` block, once it is known.

    The forwarded signals are listed in `_STOPPING` and `_PASSED`. After SIGINT or SIGTERM, the
    group receives SIGKILL unless the `with` block exits within `GRACE` seconds. Signals that this
    process ignores are not forwarded.
    """
    loop = asyncio.get_running_loop()
    added: list[int] = []

    last: list[asyncio.TimerHandle] = []

    def send(number: int) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(group.result(), number)

    def pass_on(number: int) -> None:
        group.add_done_callback(lambda _: send(number))

    def stop(number: int) -> None:
        pass_on(number)
        last.append(loop.call_later(GRACE, pass_on, signal.SIGKILL))

    for name in (*_STOPPING, *_PASSED):
        number = getattr(signal, name, None)
        # An ignored signal stays ignored, as with `nohup`.
        if number is None or signal.getsignal(number) is signal.SIG_IGN:
            continue
        # Adding a handler fails on Windows and outside the main thread.
        with suppress(NotImplementedError, RuntimeError, ValueError):
            loop.add_signal_handler(number, stop if name in _STOPPING else pass_on, number)
            added.append(number)
    try:
        yield
    finally:
        for timer in last:
            timer.cancel()
        for number in added:
            loop.remove_signal_handler(number)


@contextmanager
def _without_pauses() -> Iterator[int | None]:
    """Ignore Ctrl-Z during the block, and yield the terminal's file descriptor.

    Unless standard input is a terminal with this process in the foreground, change nothing and
    yield None.

    Ctrl-Z is ignored because the child command may run under a distributed lock. If the lock
    expired while the command was suspended, the command would resume as if it still held the lock.
    """
    try:
        terminal = sys.stdin.fileno()
        is_ours = os.tcgetpgrp(terminal) == os.getpgrp()
    except (AttributeError, OSError, ValueError):  # no terminal, or no process groups
        is_ours = False
    if not is_ours:
        yield None
        return
    before = {
        number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGTSTP, signal.SIGTTOU)
    }
    try:
        yield terminal
    finally:
        with suppress(OSError):  # the terminal was closed
            os.tcsetpgrp(terminal, os.getpgrp())
        for number, handler in before.items():
            signal.signal(number, handler)


def _give(terminal: int, group: int) -> None:
    """Make a process group the terminal's foreground group."""
    with suppress(OSError):  # the group has already exited
        os.tcsetpgrp(terminal, group)
        os.killpg(group, signal.SIGCONT)  # an earlier read may have stopped the group
