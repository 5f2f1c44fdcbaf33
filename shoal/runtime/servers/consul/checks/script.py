"""Script checks: exit code 0 is passing, 1 is a warning, and any other code is critical."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any, Final

from shoal.base import timeouts
from shoal.base.parsing.durations import SECOND, format_duration
from shoal.base.process.subprocesses import close_pipes, kill, start
from shoal.runtime.servers.consul.rules.checks import (
    CRITICAL,
    PASSING,
    WARNING,
    Result,
    Tail,
    output_max,
    seconds,
)

TIMEOUT: Final = 30.0

#: Seconds to wait for the remaining output of a program that has exited while its child processes
#: still run.
_DRAIN: Final = 0.1
_CHUNK: Final = 65_536
_STATES: Final = {0: PASSING, 1: WARNING}


async def run(definition: dict[str, Any]) -> Result:
    """Run the check's program once."""
    timeout = seconds(definition, "Timeout", TIMEOUT)
    tail = Tail(output_max(definition))
    try:
        async with timeouts.timeout(timeout):
            code = await execute(definition["ScriptArgs"], tail)
    except TimeoutError:
        text = format_duration(int(timeout * SECOND))
        return Result(CRITICAL, f"Timed out ({text}) running check")
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else None
        text = (reason or str(error)).lower()
        return Result(CRITICAL, f"fork/exec {definition['ScriptArgs'][0]}: {text}")
    return Result(_STATES.get(code, CRITICAL), tail.report)


async def execute(command: Sequence[str], tail: Tail) -> int:
    """Run a program, collect its standard output and error in `tail`, and return its exit code.

    On cancellation, the program and its children are killed.

    Raises:
        OSError: The program cannot be started.
    """
    starting = asyncio.create_subprocess_exec(
        *command,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        start_new_session=True,
    )
    process = await start(starting)
    reading = asyncio.create_task(_collect(process, tail))
    try:
        code = await process.wait()
        await asyncio.wait([reading], timeout=_DRAIN)
    except asyncio.CancelledError:
        await kill(process)
        raise
    finally:
        reading.cancel()
    await close_pipes(process)
    return code


async def _collect(process: asyncio.subprocess.Process, tail: Tail) -> None:
    assert process.stdout is not None
    while data := await process.stdout.read(_CHUNK):
        tail.add(data)
