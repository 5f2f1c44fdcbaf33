"""Reports a `kvstore.Replica` whose history is large and has no limit in bytes."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any, Final

from shoal.drivers.raft_driver.workers import Worker

_SIZE_MAX: Final = 256 << 20


class HistoryMonitor:
    """Measures the history of `application.store` on the application's thread."""

    def __init__(self, application: object, worker: Worker) -> None:
        module = sys.modules.get("kvstore.store")  # Other applications need no kvstore.
        store = module and getattr(application, "store", None)
        self._store: Any = store if module and isinstance(store, module.Store) else None
        self._worker = worker
        self._is_measuring = self._is_large = False

    def update(self) -> None:
        if self._store is not None and not self._is_measuring:
            self._is_measuring = True
            self._worker.run(self._measure, self._on_measured)

    def problems(self) -> Iterator[str]:
        if self._is_large:
            yield (
                f"the store's history exceeds {_SIZE_MAX >> 20} MiB, and has no limit in bytes:"
                " submit `Configure` with `history_bytes`"
            )

    def _measure(self) -> bool:
        return self._store.config.history_bytes is None and self._store.history_size > _SIZE_MAX

    def _on_measured(self, is_large: bool) -> None:
        self._is_measuring, self._is_large = False, is_large
