"""Starting and killing an asyncio subprocess, and closing the pipes to the subprocess."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from shoal.base.process.platforms import kill_group


async def kill(process: asyncio.subprocess.Process) -> None:
    """Kill the process group that `process` leads, close the pipes, and wait for the exit."""
    kill_group(process.pid)
    await close_pipes(process)


async def start(
    starting: Awaitable[asyncio.subprocess.Process],
    end: Callable[[asyncio.subprocess.Process], Awaitable[None]] = kill,
) -> asyncio.subprocess.Process:
    """Await the start of a process. After a cancellation, complete the start, and call `end`.

    The process runs before its start returns, so it may already have children. If the start itself
    were cancelled, asyncio would kill the process, but not those children.
    """
    task = asyncio.ensure_future(starting)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        with suppress(OSError, ValueError):  # The process could not be started.
            await end(await task)
        raise


async def close_pipes(process: asyncio.subprocess.Process) -> None:
    """Close the pipes to a process that has exited or was killed, and wait for the exit.

    Unread output is discarded. asyncio closes a pipe only at end of file, which never arrives if
    the output is no longer read, or if a descendant of the process keeps the pipe open.
    """
    # `Process` has no public way to close its output pipes.
    transport: asyncio.SubprocessTransport = process._transport  # type: ignore[attr-defined]  # noqa: SLF001
    for descriptor in range(3):
        if (pipe := transport.get_pipe_transport(descriptor)) is not None:
            pipe.close()
    await process.wait()
    # Closing the transport any earlier could reap the process before asyncio's child watcher does.
    transport.close()
    await asyncio.sleep(0)  # the pipes are closed in the next iteration of the event loop
