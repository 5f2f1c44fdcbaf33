"""Reports the quotas and an unlimited history of a `kvstore.Replica`."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from heapq import nlargest
from typing import Any, Final, NamedTuple, TypeAlias

from shoal.drivers.raft_common.workers import Worker
from shoal.metrics.families import Family, Sample, gauge

_HISTORY_MAX: Final = 256 << 20
#: The share of a quota from which it is a problem. A write is refused before the quota is reached.
_NEARLY_FULL: Final = 0.95
#: In the order of `Store.quota` and `Store.usage`.
_UNITS: Final = ("keys", "bytes")
#: The most prefixes that the metrics name.
_PREFIXES_MAX: Final = 100
#: In the order of the pairs of a `Usage`.
_PREFIX_METRICS: Final = {
    "shoal_raft_prefix_quota_used": "Usage of the prefixes that are closest to their quotas.",
    "shoal_raft_prefix_quota_limit": "Quotas on those prefixes.",
}

#: The usage and the limit of a quota, by unit.
Usage: TypeAlias = dict[str, tuple[int, int | None]]


def quotas(store: Any) -> dict[str, Usage]:
    """Return the quotas of a `kvstore.Store`, by prefix."""
    found = store._settled_state.quotas  # noqa: SLF001
    return {
        prefix: dict(zip(_UNITS, zip(found.usage(prefix), limits, strict=True), strict=True))
        for prefix, limits in found.table.items()
    }


def share(usage: Usage) -> float:
    """Return the used share of the tighter limit."""
    return max(used / most if most else 1.0 for used, most in usage.values() if most is not None)


def label(name: str) -> str:
    """Escape the characters that could control a terminal. No two names get the same result."""
    return repr(name)[1:-1]


class _Sample(NamedTuple):
    """The limits of the quota on the whole store, and their usage, by unit."""

    limits: dict[str, int]
    used: dict[str, int]
    is_history_large: bool
    prefixes: tuple[tuple[str, Usage], ...] = ()  # the fullest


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

    def quota(self) -> dict[str, tuple[int, int]]:
        return {unit: (self._sample.used[unit], it) for unit, it in self._sample.limits.items()}

    def problems(self) -> Iterator[str]:
        limits, used, is_history_large, _ = self._sample
        for unit, limit in limits.items():
            if used[unit] >= _NEARLY_FULL * limit:
                yield (
                    f"the store has used at least {_NEARLY_FULL:.0%} of its quota of {limit}"
                    f" {unit}: delete keys, or raise the quota with `shoal quota set --store` or a"
                    " `SetQuota`"
                )
        if is_history_large:
            yield (
                f"the store's history exceeds {_HISTORY_MAX >> 20} MiB, and has no limit in bytes:"
                " submit `Configure` with `history_bytes`"
            )

    def families(self) -> Iterator[Family]:
        limits, used, _, prefixes = self._sample
        if limits:
            yield gauge("shoal_raft_quota_limit", "Quota on the whole store.", limits, "unit")
            yield gauge("shoal_raft_quota_used", "Usage of that quota.", used, "unit")
        for at, (name, about) in enumerate(_PREFIX_METRICS.items() if prefixes else ()):
            samples = [
                Sample(value, (("prefix", label(prefix)), ("unit", unit)))
                for prefix, usage in prefixes
                for unit, pair in usage.items()
                if (value := pair[at]) is not None
            ]
            yield Family(name, "gauge", about, samples)

    def _measure(self) -> _Sample:
        store, limits, used = self._store, {}, {}
        if (quota := store.quota()) is not None:  # Without one, `usage` would scan the keys.
            for unit, limit, usage in zip(_UNITS, quota, store.usage(), strict=True):
                if limit is not None:
                    limits[unit], used[unit] = limit, usage
        is_large = store.config.history_bytes is None and store.history_size > _HISTORY_MAX
        prefixes = (each for each in quotas(store).items() if each[0])
        fullest = nlargest(_PREFIXES_MAX, prefixes, lambda each: share(each[1]))
        return _Sample(limits, used, is_large, tuple(fullest))

    def _on_measured(self, sample: _Sample) -> None:
        self._is_measuring, self._sample = False, sample
