"""Reports a `kvstore.Replica` that is nearly full, or whose history is large and has no limit."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from shoal.drivers.raft_common.workers import Worker
from shoal.metrics.families import Family, gauge

_HISTORY_MAX: Final = 256 << 20
#: The share of a quota from which it is a problem. A write is refused before the quota is reached.
_NEARLY_FULL: Final = 0.95
#: In the order of `Store.quota` and `Store.usage`.
_UNITS: Final = ("keys", "bytes")


class _Sample(NamedTuple):
    """The limits of the quota on the whole store, and their usage, by unit."""

    limits: dict[str, int]
    used: dict[str, int]
    is_history_large: bool


class StoreMonitor:
    """Samples `application.store`. Only `_measure`, on the application thread, reads from it."""

    def __init__(self, application: object, worker: Worker) -> None:
        module = sys.modules.get("kvstore.store")  # Other applications need no kvstore.
        store = module and getattr(application, "store", None)
        self._store: Any = store if module and isinstance(store, module.Store) else None
        self._worker = worker
        self._is_measuring = False
        self._sample = _Sample({}, {}, is_history_large=False)

    def update(self) -> None:
        if self._store is not None and not self._is_measuring:
            self._is_measuring = True
            self._worker.run(self._measure, self._on_measured)

    def problems(self) -> Iterator[str]:
        limits, used, is_history_large = self._sample
        for unit, limit in limits.items():
            if used[unit] >= _NEARLY_FULL * limit:
                yield (
                    f"the store has used at least {_NEARLY_FULL:.0%} of its quota of {limit}"
                    f" {unit}: delete keys, or submit a larger `SetQuota`"
                )
        if is_history_large:
            yield (
                f"the store's history exceeds {_HISTORY_MAX >> 20} MiB, and has no limit in bytes:"
                " submit `Configure` with `history_bytes`"
            )

    def families(self) -> Iterator[Family]:
        limits, used, _ = self._sample
        if limits:
            yield gauge("shoal_raft_quota_limit", "Quota on the whole store.", limits, "unit")
            yield gauge("shoal_raft_quota_used", "Usage of that quota.", used, "unit")

    def _measure(self) -> _Sample:
        store, limits, used = self._store, {}, {}
        if (quota := store.quota()) is not None:  # Without one, `usage` would scan the keys.
            for unit, limit, usage in zip(_UNITS, quota, store.usage(), strict=True):
                if limit is not None:
                    limits[unit], used[unit] = limit, usage
        is_large = store.config.history_bytes is None and store.history_size > _HISTORY_MAX
        return _Sample(limits, used, is_large)

    def _on_measured(self, sample: _Sample) -> None:
        self._is_measuring, self._sample = False, sample
