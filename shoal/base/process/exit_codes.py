"""Converts a command's failure or interruption to an exit code and a one-line error message."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable

from shoal.base.parsing.text import printable
from shoal.base.process.platforms import configure_streams
from shoal.base.process.redaction import SECRET
from shoal.errors import ShoalError, Unreachable, describe_os_error

#: The exit code after a signal is this value plus the signal number, as in a shell.
SIGNALLED = 128

#: The exit codes after Ctrl-C (SIGINT) and after writing to a closed pipe (SIGPIPE).
INTERRUPTED, UNREAD = SIGNALLED + 2, SIGNALLED + 13

#: The exit code if a lock was not granted in time: `EX_TEMPFAIL` of sysexits.h. A locked command
#: is far more likely to exit with 1 itself.
NOT_GRANTED = 75


def run_and_report(command: Callable[[], int], program: str) -> int:
    """Run a command and return its exit code, converting expected exceptions to exit codes.

    The exit code is 130 after a `KeyboardInterrupt` (Ctrl-C) and 141 after a `BrokenPipeError` (a
    closed output pipe). In both cases, no message is printed. After a `ShoalError` or an `OSError`,
    the exit code is 1 and a one-line message is printed. Other errors propagate.
    """
    _open_missing()
    configure_streams()
    if hasattr(sys.stdout, "reconfigure"):  # the terminal's encoding may lack some characters
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        code = _code(command)
        sys.stdout.flush()
    except KeyboardInterrupt:
        return INTERRUPTED
    except BrokenPipeError:
        # Python flushes again at exit, and would print an error.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return UNREAD
    except Unreachable as error:
        advice = "" if error.was_answered else "; pass the address of a running server with --at"
        print(f"{program}: {printable(str(error))}{advice}", file=sys.stderr)
        return 1
    except (ShoalError, OSError) as error:
        text = describe_os_error(error)
        if isinstance(error, OSError) and error.filename is not None:
            text = f"can't use {str(error.filename)!r}: {text}"
        print(f"{program}: {printable(SECRET.sub('shoal_...', text))}", file=sys.stderr)
        return 1
    return code


def _open_missing() -> None:
    """Open `/dev/null` for each standard stream that the parent process has closed.

    Some supervisors close these streams, and Python then sets them to None. Without this function,
    the next socket to be opened would get the closed stream's file descriptor, and output for that
    descriptor would go to the socket.
    """
    for name, mode in (("stdin", "r"), ("stdout", "w"), ("stderr", "w")):
        if getattr(sys, name) is None:
            setattr(sys, name, open(os.devnull, mode))  # noqa: PTH123, SIM115 - open until exit


def _code(command: Callable[[], int]) -> int:
    """Run a command and return its exit code, which may come from a `SystemExit`."""
    try:
        return command()
    except SystemExit as end:
        return end.code if isinstance(end.code, int) else int(end.code is not None)
