"""Rules for check results: when the status changes, and how much output is kept.

Source: Consul agent/checks/check.go (StatusHandler), agent/agent.go (reapServices).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from attrs import define, field, frozen

from shoal.base.parsing.durations import SECOND

PASSING, WARNING, CRITICAL = "passing", "warning", "critical"

#: The check statuses, from best to worst.
ORDER: Final = (PASSING, WARNING, CRITICAL)

#: The default number of bytes of a check's output that are kept.
OUTPUT_MAX: Final = 4096
#: The minimum interval between two runs of a health check, in seconds.
INTERVAL_MIN: Final = 1.0
#: The minimum time, in seconds, for which a service must be critical before it is deregistered.
REAP_MIN: Final = 60.0


@frozen
class Result:
    """The result of one run of a check."""

    status: str
    output: str


@define
class Streak:
    """Changes a check's status only after enough consecutive results agree.

    The first result takes effect immediately.

    Attributes:
        successes_needed: The number of consecutive passing or warning results needed before the
            status becomes passing or warning.
        failures_needed: The number of consecutive critical results needed before the status becomes
            critical.

    >>> streak = Streak(0, 2)
    >>> [streak.counts(status) for status in ("passing", "critical", "critical")]
    [True, False, True]
    """

    successes_needed: int
    failures_needed: int
    _successes: int = field(init=False)
    _failures: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._successes, self._failures = self.successes_needed, self.failures_needed

    def counts(self, status: str) -> bool:
        """Record a health check result; return whether to set the check's status to `status`.

        Return True once enough consecutive results agree.
        """
        if status == CRITICAL:
            self._failures, self._successes = self._failures + 1, 0
            return self._failures >= self.failures_needed
        self._successes, self._failures = self._successes + 1, 0
        return self._successes >= self.successes_needed


class Tail:
    """Keeps only the last `size` bytes of a health check's output, to bound memory use.

    Args:
        size: The number of bytes to keep.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._kept = b""
        self.total = 0

    def add(self, data: bytes) -> None:
        """Append `data` to the output, and discard the oldest bytes beyond the size limit."""
        self.total += len(data)
        self._kept = (self._kept + data)[-self._size :]

    @property
    def text(self) -> str:
        """The last `size` bytes of the health check's output, decoded as UTF-8."""
        return self._kept.decode(errors="replace")

    @property
    def report(self) -> str:
        """The captured output; if it was truncated, a first line states the total size."""
        if self.total <= self._size:
            return self.text
        return f"Captured {self._size} of {self.total} bytes\n...\n{self.text}"


def seconds(definition: Mapping[str, Any], name: str, default: float) -> float:
    """Return a duration field of a check definition, converted to seconds.

    Return `default` if the field `name` is 0 or missing.
    """
    return definition.get(name, 0) / SECOND or default


def output_max(definition: Mapping[str, Any], limit: int = 0) -> int:
    """Return a check's output limit in bytes: its `OutputMaxSize`, capped by the agent's `limit`.

    A `limit` of 0 sets no cap. If the check sets no `OutputMaxSize`, return `limit`, or
    `OUTPUT_MAX` if `limit` is 0.

    >>> output_max({}), output_max({}, 9), output_max({"OutputMaxSize": 5}, 9)
    (4096, 9, 5)
    """
    own = definition.get("OutputMaxSize") or limit or OUTPUT_MAX
    return min(own, limit or own)


def aliased(checks: Iterable[Mapping[str, Any]]) -> Result:
    """Return the result of an alias check: the worst result among the aliased `checks`."""
    worst = max(checks, key=lambda check: ORDER.index(check["Status"]), default=None)
    if worst is None or worst["Status"] == PASSING:
        return Result(PASSING, "All checks passing.")
    text = f'Aliased check "{worst["Name"]}" failing: {worst["Output"]}'
    return Result(worst["Status"], text)
