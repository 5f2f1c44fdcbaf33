"""The store of a server that has its process for itself: it need not spare an application.

As long as the disk is quick, the event loop waits for it. To hand each write over to a thread would
take longer than the write, above all where many programs share the processor.
"""

from __future__ import annotations

from collections import deque
from time import perf_counter
from typing import Any, Final

from shoal.node.server.server import StoreService

#: Seconds in which a quick disk has written, unless the processor was busy meanwhile.
QUICK: Final = 0.002

#: Seconds after which a disk has stalled, whatever else went on.
STALLED: Final = 0.1

#: The writes that are looked at.
LOOKED_AT: Final = 8


class FacadeService(StoreService):
    """A server's store, whose event loop writes to a quick disk itself.

    A disk that stalls stops it once, as if the process were paused. After that a thread writes
    until the disk is quick again, as it always does on a slow one. It also writes the snapshots.
    """

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._times = deque([0.0], LOOKED_AT)

    def _write(self) -> None:
        is_large = any(persist.snapshot is not None for persist in self._persists)
        if is_large or min(self._times) > QUICK or max(self._times) > STALLED:
            super()._write()
            return
        persists, self._persists = self._persists, []
        self._is_writing = True
        began = perf_counter()
        try:
            seq = self._disk.write(persists)
        except BaseException as error:  # noqa: BLE001 - after any error the server must stop
            self._loop.call_soon(self._on_failure, error)
            return
        self._synced(perf_counter() - began)
        self._is_writing = False
        self._store.persisted(seq, self._loop.time())
        self.schedule_flush()

    def _synced(self, seconds: float) -> None:
        super()._synced(seconds)
        self._times.append(seconds)
