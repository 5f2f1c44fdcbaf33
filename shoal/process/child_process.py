"""Run another command for as long as we may: its whole process group ends with our permission.

A command is often a script, whose work is done by its children. So all signals go to the group, and
nothing of it is left when we return.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress

from shoal.errors import describe_os_error
from shoal.process.exit_codes import SIGNALLED

#: Seconds that a command has to end before it is killed.
GRACE = 5.0

#: The exit code of a shell for a command that doesn't exist, and for one that can't be run.
NOT_FOUND, NOT_EXECUTABLE = 127, 126

#: Seconds between two looks at whether a group has ended, and those that the system may take for
#: the end of what was killed.
_PAUSE, _REMOVAL = 0.02, 2.0

#: Signals that end a command if it doesn't go on; the others are only passed on.
_STOPPING = ("SIGINT", "SIGTERM")
_PASSED = ("SIGHUP", "SIGQUIT", "SIGUSR1", "SIGUSR2", "SIGWINCH")


async def supervise(line: Sequence[str], environment: Mapping[str, str]) -> int:
    """Run a command and return its exit code; if we are cancelled, end it first."""
    with _without_pauses() as terminal:
        try:
            process = await asyncio.create_subprocess_exec(
                *line, env=environment, process_group=0 if hasattr(os, "killpg") else None
            )
        except FileNotFoundError:
            print(f"there is no command {line[0]!r}", file=sys.stderr)
            return NOT_FOUND
        except OSError as error:  # it is no program, or not ours to run
            print(f"{line[0]!r} can't be run: {describe_os_error(error)}", file=sys.stderr)
            return NOT_EXECUTABLE
        group = process.pid
        if terminal is not None:
            _give(terminal, group)
        try:
            with _signals_passed_on(group):
                code = await process.wait()
        finally:
            await asyncio.shield(asyncio.to_thread(end_group, group))
    return code if code >= 0 else SIGNALLED - code


def end_group(group: int, reap: Callable[[], object] = lambda: None) -> None:
    """End what is left of a process group: by SIGTERM, and after `GRACE` seconds by SIGKILL.

    Args:
        group: The number of the group, which is that of its first process.
        reap: Takes the exit code of its first process, if nobody else does: the group exists
            until then.
    """
    if not hasattr(os, "killpg"):  # Windows has no groups
        with suppress(OSError):
            os.kill(group, signal.SIGTERM)
        return
    for number, patience in ((signal.SIGTERM, GRACE), (signal.SIGKILL, _REMOVAL)):
        until = time.monotonic() + patience
        try:
            os.killpg(group, number)
            while time.monotonic() < until:
                reap()
                os.killpg(group, 0)
                time.sleep(_PAUSE)
        except (ProcessLookupError, PermissionError):  # gone, or become another user's
            return


@contextmanager
def _signals_passed_on(group: int) -> Iterator[None]:
    """Have signals for us reach the command, which decides what they mean."""
    loop = asyncio.get_running_loop()
    added: list[int] = []

    last: list[asyncio.TimerHandle] = []

    def pass_on(number: int) -> None:
        with suppress(ProcessLookupError, PermissionError):
            os.killpg(group, number)

    def stop(number: int) -> None:
        pass_on(number)
        last.append(loop.call_later(GRACE, pass_on, signal.SIGKILL))

    for name in (*_STOPPING, *_PASSED):
        number = getattr(signal, name, None)
        # What is ignored stays so, as with `nohup`.
        if number is None or signal.getsignal(number) is signal.SIG_IGN:
            continue
        with suppress(NotImplementedError, RuntimeError, ValueError):  # Windows; another thread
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
    """Return our terminal if the command should have it; Ctrl-Z does nothing meanwhile.

    A command that is paused while others get its lock would go on as if it had it.
    """
    try:
        terminal = sys.stdin.fileno()
        is_ours = os.tcgetpgrp(terminal) == os.getpgrp()
    except (AttributeError, OSError, ValueError):  # not a terminal, or a system without groups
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
        with suppress(OSError):  # it was closed
            os.tcsetpgrp(terminal, os.getpgrp())
        for number, handler in before.items():
            signal.signal(number, handler)


def _give(terminal: int, group: int) -> None:
    """Give a command the terminal."""
    with suppress(OSError):  # it has ended already
        os.tcsetpgrp(terminal, group)
        os.killpg(group, signal.SIGCONT)  # it may have tried to read before
