"""Releases cancelled holds with a long TTL, as 1.1 did, for a `DriverCoordinator` without `grace`.

Each call in an executor has a `concurrent.futures.Future`, which the garbage collector can list.
AnyIO's pool has none, so its threads are listed too.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import threading
import time
from collections.abc import Collection, Iterator
from concurrent.futures import Future
from typing import Any, Final

from shoal.coordination.acquisition import Acquisition

LOGGER = logging.getLogger("shoal.node")

#: Maximum seconds to wait for the blocks to exit, and for the executors.
TIMEOUT: Final = 5.0


def release_when_idle(holds: list[Acquisition]) -> Iterator[None]:
    """Release each hold once its block has exited and no executor is busy. Yield to wait."""
    deadline, work = time.monotonic() + TIMEOUT, _find_work(holds)
    # No block has received its cancellation yet, which can hide a future that is not `running`.
    if any(isinstance(each, Future) and not (each.running() or each.done()) for each in work):
        holds = [each for each in holds if each.is_released]
    while holds and time.monotonic() < deadline:
        yield
        exited = [each for each in holds if each.is_released]
        if not exited or any(_is_working(each, ()) for each in work) or (work := _find_work(holds)):
            continue
        holds = [each for each in holds if not each.is_released]
        for hold in exited:
            text = "%s: releases %s, whose work may continue: pass `grace` to DriverCoordinator"
            LOGGER.warning(text, hold.resource.store.name, hold.description)
            assert hold.claim is not None
            hold.start_cleanup(hold.claim)


def _find_work(holds: list[Acquisition]) -> list[object]:
    classes: list[type] = [Future]
    for each in classes:
        classes += each.__subclasses__()
    found = gc.get_referrers(Acquisition, *classes)
    if not any(each is holds[0] for each in found):  # `gc.freeze` has hidden it
        gc.unfreeze()
        found = gc.get_referrers(*classes)
        gc.freeze()
    found = [each for each in found if type(each) in classes]
    found += [each for each in threading.enumerate() if each.name == "AnyIO worker thread"]
    holders = {each.owner for each in holds}
    return [each for each in found if _is_working(each, holders)]


def _is_working(work: Any, holders: Collection[object]) -> bool:
    """Inspect a future or a thread of AnyIO. If a private field is missing, return True."""
    try:
        if isinstance(work, threading.Thread):
            return work.is_alive() and bool(work.queue.unfinished_tasks)  # type: ignore[attr-defined]
        if work.running():
            return True
        if work.done():
            return False
        # The future of `run_coroutine_threadsafe` is never `running`, and a callback refers to its
        # task. The calling thread can work under that task's hold, unless it blocks in `result`.
        tasks = [
            cell.cell_contents
            for callback in work._done_callbacks  # noqa: SLF001
            if getattr(callback, "__module__", None) == "asyncio.futures"
            for cell in callback.__closure__
            if isinstance(cell.cell_contents, asyncio.Task)
        ]
        return not work._condition._waiters and all(it in holders for it in tasks)  # noqa: SLF001
    except (AttributeError, TypeError):
        return True
