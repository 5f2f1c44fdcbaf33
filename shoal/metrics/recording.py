"""Counters and distributions that a server records while it runs."""

from __future__ import annotations

import time
from bisect import bisect_left
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from itertools import accumulate
from math import ceil, inf, nan
from typing import Final

from shoal.metrics.families import Family, Labels, Sample, counter

#: The upper bounds of the latency buckets in seconds, the same as in etcd's histograms.
BOUNDS: Final = tuple(0.001 * 2**power for power in range(14))

#: The quantiles of a summary.
QUANTILES: Final = (0.5, 0.9, 0.99)

#: Quantiles are computed from the values of the last `RECENT` seconds, limited to the latest
#: `RECENT_MAX` values.
RECENT: Final = 60.0
RECENT_MAX: Final = 1024


class Distribution:
    """The distribution of observed values, such as times in seconds.

    Only one thread may observe values, but any thread may read the distribution.

    Args:
        bounds: The upper bounds of the histogram buckets.
        clock: Returns the current time in seconds.

    Attributes:
        count: The number of values that were observed.
        sum: The sum of the observed values.
    """

    __slots__ = ("_bounds", "_buckets", "_clock", "_recent", "count", "sum")

    def __init__(
        self, bounds: Sequence[float] = BOUNDS, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self.count = 0
        self.sum = 0.0
        self._bounds = tuple(bounds)
        self._buckets = [0] * (len(bounds) + 1)
        self._clock = clock
        self._recent: deque[tuple[float, float]] = deque(maxlen=RECENT_MAX)

    def observe(self, value: float) -> None:
        """Add a value."""
        self.count += 1
        self.sum += value
        self._buckets[bisect_left(self._bounds, value)] += 1
        self._recent.append((self._clock(), value))

    def since(self, seconds: float = RECENT) -> list[float]:
        """Return the values observed in the last `seconds` seconds, in ascending order.

        Only the latest `RECENT_MAX` values are considered.
        """
        begin = self._clock() - seconds
        return sorted(value for at, value in self._recent.copy() if at >= begin)

    def histogram(self, labels: Labels = ()) -> Iterator[Sample]:
        """Yield the samples of a Prometheus histogram."""
        counts = accumulate(self._buckets)
        for bound, count in zip((*self._bounds, inf), counts, strict=True):
            edge = "+Inf" if bound == inf else f"{bound:g}"
            yield Sample(count, (*labels, ("le", edge)), "_bucket")
        yield from self._totals(labels)

    def summary(self, labels: Labels = ()) -> Iterator[Sample]:
        """Yield the samples of a Prometheus summary, with the quantiles of the recent values.

        The quantiles cover the last minute, but at most the latest `RECENT_MAX` values.
        """
        recent = self.since()
        for quantile in QUANTILES:
            value = recent[ceil(quantile * len(recent)) - 1] if recent else nan
            yield Sample(value, (*labels, ("quantile", str(quantile))))
        yield from self._totals(labels)

    def scaled(self, factor: float) -> Distribution:
        """Return a copy whose values are multiplied by `factor`, for example to change the unit.

        The copy has no histogram buckets, so use it only for `summary`.
        """
        other = Distribution((), self._clock)
        other.count, other.sum = self.count, self.sum * factor
        other._recent.extend((at, value * factor) for at, value in self._recent.copy())
        return other

    def _totals(self, labels: Labels) -> Iterator[Sample]:
        yield Sample(self.sum, labels, "_sum")
        yield Sample(self.count, labels, "_count")


class Recorder:
    """A set of named counters and distributions.

    Args:
        counters: The help text of each counter, by name. Each counter is exported with the value 0
            before its first increment, because an alert needs an earlier value to detect that
            increment.
        summaries: The help text of each summary, by name.
        clock: Returns the current time in seconds.

    Attributes:
        help: The help text of each metric, by name.
        counts: The current value of each counter, by name.
        observed: The distribution of the observed values of each summary, by name.
    """

    def __init__(
        self,
        counters: Mapping[str, str],
        summaries: Mapping[str, str],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self.help = {**counters, **summaries}
        self.counts = dict.fromkeys(counters, 0)
        self.observed = {name: Distribution(clock=clock) for name in summaries}

    def count(self, name: str) -> None:
        """Add one to a counter."""
        self.counts[name] += 1

    def observe(self, name: str, value: float) -> None:
        """Add a value to a distribution."""
        self.observed[name].observe(value)

    def families(self) -> Iterator[Family]:
        """Yield a Prometheus counter per item of `counts`, and a summary per item of `observed`."""
        for name, value in self.counts.items():
            yield counter(name, self.help[name], value)
        for name, observed in self.observed.items():
            yield summary(name, self.help[name], {(): observed})


def summary(name: str, help: str, observed: Mapping[Labels, Distribution]) -> Family:  # noqa: A002  # as in `gauge`
    """Return a Prometheus summary with the quantiles of each distribution's recent values.

    `observed` maps each set of labels to its distribution. The quantiles are computed from the
    values of the last minute. If there are more than `RECENT_MAX` such values, only the latest
    `RECENT_MAX` are used.
    """
    samples = [sample for labels, each in observed.items() for sample in each.summary(labels)]
    return Family(name, "summary", help, samples)
