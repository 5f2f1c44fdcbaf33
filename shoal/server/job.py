"""Runs a server's job, and decides which of its exceptions stop the server."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeAlias

from shoal.coordination.driver.driver_coordinator import DriverCoordinator
from shoal.coordination.errors import LockLost, NoAnswer
from shoal.drivers import RaftDriver, RequestError
from shoal.errors import NotRunning

LOGGER: Final = logging.getLogger("shoal.server")

Job: TypeAlias = Callable[[DriverCoordinator], Awaitable[object]]


class JobExited(Exception):
    """Stands for the job's `SystemExit`, which would end the event loop before the server stops."""


async def run_job(job: Job | None, store: DriverCoordinator, stopping: asyncio.Event) -> None:
    """Return once `stopping` is set and the job has ended, or raise its failure in a group."""
    async with asyncio.TaskGroup() as tasks:
        task = job and tasks.create_task(_work(job, store, stopping))
        try:
            await stopping.wait()
        finally:
            await store.stop()  # The holders finish before anything cancels them.
        if task:
            task.cancel()


async def _work(job: Job, store: DriverCoordinator, stopping: asyncio.Event) -> None:
    server = store._backend.server  # noqa: SLF001
    first_ready = asyncio.create_task(_until_ready(server))
    try:
        if await _was_too_early(job, store, first_ready):
            LOGGER.warning("the job has got no answer, and begins again once this server is ready")
            await first_ready
            await job(store)
    except asyncio.CancelledError:
        task = asyncio.current_task()
        if task is None or task.cancelling():
            raise
        LOGGER.warning("the job has ended with a cancellation; the server continues", exc_info=True)
    except (Exception, SystemExit) as error:
        if server._has_retired:  # noqa: SLF001 - after an exit and a restart, it would rejoin
            LOGGER.warning("the job has ended after this server's retirement", exc_info=error)
        elif isinstance(error, SystemExit):
            raise JobExited(error.code) from error
        elif stopping.is_set() and _has_only(error, NotRunning, LockLost):
            LOGGER.info("the stop has ended the job")
        else:
            raise
    finally:
        first_ready.cancel()


async def _until_ready(server: RaftDriver[Any]) -> None:
    with suppress(RequestError):  # It will never be ready, which the job's calls then report.
        await server.ready()


async def _was_too_early(job: Job, store: DriverCoordinator, ready: asyncio.Task[None]) -> bool:
    """Run the job, and return whether it has failed because the other servers have yet to start."""
    try:
        await job(store)
    except Exception as error:
        if not ready.done() and _has_only(error, NoAnswer):
            return True
        raise
    return False


def _has_only(error: Exception, *kinds: type[Exception]) -> bool:
    return ExceptionGroup("", [error]).split(kinds)[1] is None
