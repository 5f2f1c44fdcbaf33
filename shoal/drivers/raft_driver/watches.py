"""Follows the watches of a `kvstore.Watches` that lives on the application thread.

A batch leaves that thread only when its consumer asks for it, so `Watches` keeps its limits on a
slow consumer.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, cast

from raft.statemachine.health import has_leader
from shoal import timeouts
from shoal.drivers.raft_common.workers import ignore
from shoal.drivers.raft_driver.runner import Runner
from shoal.drivers.raft_driver.status import own_problems, state_error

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
        hub = self._hub
        while self._batch is not None or not self.is_over:
            if error := state_error(hub.runner):
                raise error
            batch, self._batch = self._batch, None
            if batch is not None:
                if batch.kind != "progress" or hub.is_current():
                    return batch
                continue
            if hub.runner.is_stopped:
                raise hub.runner.stop_error()
            if not self._is_asked:
                self._is_asked = True
                hub.ask(self)
            self._changed.clear()
            await self._changed.wait()
        raise StopAsyncIteration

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
        self._timer: asyncio.Handle | None = None
        # These belong to the application thread.
        self._watches = watches
        self._asking: dict[int, Watch] = {}
        self._due: float | None = None
        runner.after_task = self._deliver

    # --- on the loop

    @asynccontextmanager
    async def open(self, spec: WatchSpec) -> AsyncIterator[AsyncIterator[WatchBatch]]:
        watch, runner = Watch(self), self.runner
        if error := state_error(runner):
            raise error
        self._open.add(watch)
        try:
            await runner.call(runner.worker, partial(self._start, watch, spec))
            yield watch
        finally:
            self._open.remove(watch)
            watch.is_over = True
            watch.wake()
            runner.worker.run(partial(self._cancel, watch), ignore)

    def ask(self, watch: Watch) -> None:
        self.runner.worker.run(partial(self._ask, watch), ignore)

    def is_current(self) -> bool:
        """Return whether new changes reach this server, as a progress notification implies."""
        runner = self.runner
        return has_leader(runner.machine.raft, self._loop.time()) and not any(own_problems(runner))

    def on_event(self) -> None:
        if state_error(self.runner):
            self._wake()

    def stop(self) -> None:
        self._arm(None)
        self._wake()

    def _wake(self) -> None:
        for watch in self._open:
            watch.wake()

    def _arm(self, due: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        if due is not None and not self.runner.is_stopped:
            self._timer = timeouts.call_at(
                self._loop, due, self.runner.worker.run, self._expire, ignore
            )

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
        self._poll(watch.id)
        self._set_timer()

    def _expire(self) -> None:
        self._due = None
        self._watches.handle_timeout(self._loop.time())
        self._deliver()

    def _deliver(self) -> None:
        if self._asking:
            for id_ in filter(self._asking.__contains__, self._watches.ready()):
                self._poll(id_)
            self._set_timer()

    def _poll(self, id_: int) -> None:
        # The first poll may only skip events that the actor may not read.
        found = self._watches.poll(id_) or self._watches.poll(id_)
        if (batch := cast("WatchBatch | None", found)) is not None:
            watch = self._asking.pop(id_)
            if batch.final:
                watch.id = None
            self.runner.mailbox.post(watch.put, batch)

    def _set_timer(self) -> None:
        if (due := self._watches.next_timeout()) != self._due:
            self._due = due
            self.runner.mailbox.post(self._arm, due)
