"""The differences between platforms in standard streams and process groups.

`shoal.base.platforms` has the others. It imports asyncio, which would slow down `shoal --help`.
"""

from __future__ import annotations

import os
import signal
import stat
import sys
from contextlib import suppress
from pathlib import Path


def is_pollable_pipe(descriptor: int) -> bool:
    """Return whether a descriptor is a pipe that `loop.add_reader` accepts."""
    return sys.platform != "win32" and stat.S_ISFIFO(os.fstat(descriptor).st_mode)


def configure_streams() -> None:
    """On Windows, make redirected standard streams carry UTF-8 and unchanged line ends."""
    if sys.platform != "win32":
        return
    encoding = None if os.environ.get("PYTHONIOENCODING") else "utf-8"
    for stream in (sys.stdin, sys.stdout, sys.stderr):
        if hasattr(stream, "reconfigure") and not stream.isatty():
            newline = None if stream is sys.stdin else "\n"
            with suppress(OSError):  # the caller has already read from it
                stream.reconfigure(encoding=encoding, errors=stream.errors, newline=newline)


def kill_group(leader: int) -> None:
    """Kill the process group that `leader` leads; on Windows, the process and its descendants."""
    if sys.platform != "win32":
        with suppress(ProcessLookupError, PermissionError):  # macOS raises the latter for zombies
            os.killpg(leader, signal.SIGKILL)
        return
    import subprocess  # noqa: PLC0415 - slow to import

    taskkill = Path(os.environ.get("SYSTEMROOT", "C:\\Windows"), "System32", "taskkill.exe")
    command = [str(taskkill), "/F", "/T", "/PID", str(leader)]
    with suppress(OSError):
        subprocess.run(command, capture_output=True, check=False)  # noqa: S603
    with suppress(OSError):
        os.kill(leader, signal.SIGTERM)
