"""Follows the watches of a `kvstore.Watches` that lives on the application thread.

A batch leaves that thread only when its consumer asks for it, so `Watches` keeps its limits on a
slow consumer.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from shoal.drivers.raft_driver.runner import Runner

if TYPE_CHECKING:
    from kvstore import WatchBatch, Watches, WatchSpec


class Watch:
    """The loop's side of one watch. Cancelling `__anext__` loses no batch."""

    def __init__(self, hub: WatchHub) -> None:
        self._hub = hub
        self.id: int | None = None  # set on the application thread
        self.is_over = False
        self._changed = asyncio.Event()
        self._is_asked = False
        self._batch: WatchBatch | None = None

    def __aiter__(self) -> Watch:
        return self

    async def __anext__(self) -> WatchBatch:
        while self._batch is None:
            if self.is_over:
                raise StopAsyncIteration
            if self._hub.runner.is_stopped:
                raise self._hub.runner.stop_error()
            if not self._is_asked:
                self._is_asked = True
                self._hub.ask(self)
            self._changed.clear()
            await self._changed.wait()
        batch, self._batch = self._batch, None
        return batch

    def put(self, batch: WatchBatch) -> None:
        self._batch, self._is_asked = batch, False
        self.is_over = self.is_over or batch.final
        self.wake()

    def wake(self) -> None:
        self._changed.set()


class WatchHub:
    """The watches of one server."""

    def __init__(self, runner: Runner, watches: Watches) -> None:
        self.runner = runner
        self._loop = asyncio.get_running_loop()
        self._open: set[Watch] = set()
        self._timer: asyncio.TimerHandle | None = None
        # These belong to the application thread.
        self._watches = watches
        self._asking: dict[int, Watch] = {}
        self._due: float | None = None
        runner.after_task = self._deliver

    # --- on the loop

    @asynccontextmanager
    async def open(self, spec: WatchSpec) -> AsyncIterator[AsyncIterator[WatchBatch]]:
        watch, runner = Watch(self), self.runner
        self._open.add(watch)
        try:
            await runner.call(runner.worker, partial(self._start, watch, spec))
            yield watch
        finally:
            self._open.remove(watch)
            watch.is_over = True
            watch.wake()
            runner.worker.run(partial(self._cancel, watch), _ignore)

    def ask(self, watch: Watch) -> None:
        self.runner.worker.run(partial(self._ask, watch), _ignore)

    def stop(self) -> None:
        self._arm(None)
        for watch in self._open:
            watch.wake()

    def _arm(self, due: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if due is not None and not self.runner.is_stopped:
            self._timer = self._loop.call_at(due, self.runner.worker.run, self._expire, _ignore)

    # --- on the application thread

    def _start(self, watch: Watch, spec: WatchSpec) -> None:
        watch.id = self._watches.watch(spec, self._loop.time())

    def _cancel(self, watch: Watch) -> None:
        from kvstore import UnknownWatch  # noqa: PLC0415  # Other applications need no kvstore.

        if watch.id is not None:
            self._asking.pop(watch.id, None)
            with suppress(UnknownWatch):
                self._watches.cancel(watch.id)

    def _ask(self, watch: Watch) -> None:
        assert watch.id is not None
        self._asking[watch.id] = watch
        self._deliver()

    def _expire(self) -> None:
        self._due = None
        self._watches.handle_timeout(self._loop.time())
        self._deliver()

    def _deliver(self) -> None:
        if not self._asking:
            return
        watches, post = self._watches, self.runner.mailbox.post
        for id_ in watches.ready():
            # A poll may return None and leave the watch ready, if it only skipped events.
            while id_ in self._asking:
                if (batch := cast("WatchBatch | None", watches.poll(id_))) is not None:
                    watch = self._asking.pop(id_)
                    if batch.final:
                        watch.id = None
                    post(watch.put, batch)
                elif id_ not in watches.ready():
                    break
        if (due := watches.next_timeout()) != self._due:
            self._due = due
            post(self._arm, due)


def _ignore(_: Any) -> None:
    pass
