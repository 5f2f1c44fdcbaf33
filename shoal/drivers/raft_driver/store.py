"""Reports the quotas, the tokens and an unlimited history of a `kvstore.Replica`."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Iterator
from heapq import nlargest
from logging import INFO
from typing import Any, Final, NamedTuple, TypeAlias

from raft.statemachine import Extended
from shoal.drivers.raft_common.log_messages import ServerLog
from shoal.drivers.raft_common.workers import Worker
from shoal.metrics.families import Family, Sample, gauge

_HISTORY_MAX: Final = 256 << 20
#: The share of a quota from which it is a problem. A write is refused before the quota is reached.
_NEARLY_FULL: Final = 0.95
#: In the order of `Store.quota` and `Store.usage`.
_UNITS: Final = ("keys", "bytes")
#: The most prefixes that the metrics name, and the most changes that wait for the log.
_PREFIXES_MAX: Final = 100
_CHANGES_MAX: Final = 10_000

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
    """Samples `application.store`. `_measure` runs on the application thread."""

    def __init__(self, application: object, worker: Worker, last_index: int) -> None:
        module = sys.modules.get("kvstore.store")  # Other applications need no kvstore.
        store = module and getattr(application, "store", None)
        self._store: Any = store if module and isinstance(store, module.Store) else None
        self._worker = worker
        self._is_measuring = False
        self._sample = _Sample({}, {}, is_history_large=False)
        self._changes: deque[Any] = deque(maxlen=_CHANGES_MAX)
        self._replayed = last_index
        replica: Any = application.base if isinstance(application, Extended) else application
        if self._store is not None and hasattr(replica, "_audit"):
            from shoal.drivers.raft_common.administration import change  # noqa: PLC0415

            self._describe, replica._audit = change, self._changes  # noqa: SLF001

    def log_changes(self, log: ServerLog) -> None:
        """Log each change of a token or a quota since the last call."""
        while self._changes:
            index, *change = self._changes.popleft()
            again = " (replayed)" if index <= self._replayed else ""
            log.write(INFO, f"entry {index}{again}: {self._describe(*change)}")

    def token_names(self) -> list[str]:
        """Return the tokens that a client can use. Any thread may copy their table."""
        if self._store is None:
            return []
        clock, tokens = self._store.clock, self._store._state.acl.tokens.copy()  # noqa: SLF001
        valid = (it for it in tokens.values() if it.expires is None or it.expires > clock)
        return [it.accessor for it in valid if it.secret and it.accessor != "shoal.servers"]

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
                    f" {unit}: delete keys, or submit a larger `SetQuota`"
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
        for at, name in enumerate(("used", "limit") if prefixes else ()):
            samples = [
                Sample(value, (("prefix", label(prefix)), ("unit", unit)))
                for prefix, usage in prefixes
                for unit, pair in usage.items()
                if (value := pair[at]) is not None
            ]
            yield Family(f"shoal_raft_prefix_quota_{name}", "gauge", "A prefix's quota.", samples)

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
