"""How a server writes to its disk: on one thread, and what gathers meanwhile with one sync.

The event loop never writes, however quick the disk is: one that stalls would stop all members and
nodes of the process.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import suppress
from queue import SimpleQueue
from threading import Thread
from time import perf_counter
from typing import Any, TypeVar

from raft import Persist
from shoal.node.cluster.outputs import StoreMemory
from shoal.node.server.bootstrap_file import MemoryFile
from shoal.node.server.metrics import Timings
from shoal.storage.log_directory import LogDirectory

_T = TypeVar("_T")


class Worker:
    """A thread with a queue. An executor would cost a future and a second wake-up per write."""

    def __init__(self, name: str) -> None:
        self._work: SimpleQueue[tuple[Callable[[Any], None], Any] | None] = SimpleQueue()
        self._thread = Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, function: Callable[[_T], None], argument: _T) -> None:
        """Have `function(argument)` called on the thread; it must not raise."""
        self._work.put((function, argument))

    def end(self) -> None:
        """Have the thread end after all calls so far."""
        self._work.put(None)

    def join(self) -> None:
        """Wait until the thread has ended."""
        self._thread.join()

    def _run(self) -> None:
        while (item := self._work.get()) is not None:
            function, argument = item
            function(argument)


class DiskWriting(ABC):
    """The part of a `StoreService` that owns its disk.

    Args:
        disk: The directory of the log.
        memory: The file with the server's cluster and pledges.
        on_failure: Called with the error if a write fails.

    Attributes:
        timings: How long the disk took, and what else is timed.
    """

    def __init__(
        self, disk: LogDirectory, memory: MemoryFile, on_failure: Callable[[BaseException], None]
    ) -> None:
        self._disk = disk
        self._memory = memory
        self._on_failure = on_failure
        self._loop = asyncio.get_running_loop()
        self.timings = Timings(self._loop.time())
        self._writer = self._make_writer()
        self._is_writing = False
        # What to write next.
        self._persists: list[Persist] = []

    @abstractmethod
    def _written(self, seq: int) -> None:
        """Note that everything up to `Persist(seq)` is durable."""

    @abstractmethod
    def _memory_stored(self, number: int) -> None:
        """Note that the memory of `StoreMemory(number)` is durable."""

    def _make_writer(self) -> Worker:
        """Return what writes to the disk; simulations have another."""
        return Worker("shoal-disk")

    def _write(self) -> None:
        """Write the gathered `Persist`s with one sync, on the disk's thread."""
        persists, self._persists = self._persists, []
        self._is_writing = True
        self._writer.submit(self._write_on_thread, persists)

    def _write_on_thread(self, persists: list[Persist]) -> None:
        began = perf_counter()
        try:
            seq = self._disk.write(persists)
        except BaseException as error:  # noqa: BLE001 - after any error the server must stop
            self._report(self._on_failure, error)
        else:
            self._synced(perf_counter() - began)
            self._report(self._written, seq)

    def _synced(self, seconds: float) -> None:
        """Note how long a write took."""
        self.timings.syncs.observe(seconds)

    def _store_memory(self, wanted: StoreMemory) -> None:
        try:
            self._memory.write(wanted.memory)
        except BaseException as error:  # noqa: BLE001 - as for the log
            self._report(self._on_failure, error)
        else:
            self._report(self._memory_stored, wanted.number)

    def _report(self, function: Callable[..., None], argument: object) -> None:
        """Call a function on the loop, unless the loop has ended meanwhile."""
        with suppress(RuntimeError):
            self._loop.call_soon_threadsafe(function, argument)
