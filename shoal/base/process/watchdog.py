"""Ends a command's process group if the process that holds its lock dies."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress

#: Reads a process group's ID, and ends that group at the end of the input, as `end_group` does.
#: It exits with the group, whose ID may then be reused. Its argument is in tenths of a second.
#: BusyBox's `kill` fails on `--`, and dash's needs it only after `-s`.
_WATCHDOG = """
trap '' HUP INT QUIT TERM
read group && ! read _ && kill -TERM "-$group" || exit
left=$1
while [ $((left -= 1)) -ge 0 ]; do
    command -p sleep 0.1
    kill -0 "-$group" || exit
done
kill -KILL "-$group"
"""


@contextmanager
def watchdog(grace: float) -> Iterator[Callable[[int], None]]:
    """Yield a function that takes a process group, which ends if this process dies in the block.

    The operating system closes the watchdog's input even after SIGKILL. Without `/bin/sh`, as on
    Windows, the function does nothing.
    """
    line, null = ["/bin/sh", "-c", _WATCHDOG, "sh", str(int(10 * grace))], subprocess.DEVNULL
    try:
        shell = subprocess.Popen(  # noqa: S603
            line,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=null,
            stderr=null,
            env={},  # Bash's `TMOUT` would end the input.
            start_new_session=True,
        )
    except OSError:
        shell = None

    def watch(group: int) -> None:
        if shell and shell.stdin:
            with suppress(OSError):
                shell.stdin.write(b"%d\n" % group)

    with ExitStack() as stack:
        if shell:
            stack.callback(stack.enter_context(shell).kill)
        yield watch
