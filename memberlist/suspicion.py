"""Lifeguard's suspicion timeout: long at first, shorter with each independent confirmation.

This module contains the timeout formulas and the state of one suspicion. The module does not depend
on timers or on the member table.

Source: Lifeguard (2018), LHA-Suspicion; memberlist `suspicion.go`, `util.go`.
"""

from __future__ import annotations

import math

from memberlist.outputs import Evidence, ProbeRecord


def suspicion_timeout_min(mult: float, n: int, probe_interval: float) -> float:
    """Return the minimum time that a suspected member is given to refute the suspicion.

    Args:
        mult: The number of probe intervals that each tenfold increase in cluster size adds to the
            timeout (alpha in the Lifeguard paper); > 0.
        n: The number of known members, including dead members that are still in the member table;
            >= 0.
        probe_interval: The probe interval in seconds; > 0.

    Returns:
        The timeout in seconds. It is `mult` x `probe_interval` for up to ten members, and then
        grows with log10(n).

    >>> suspicion_timeout_min(1, 50, 1.0)
    1.698
    """
    scale = max(1.0, math.log10(max(1.0, n)))
    return mult * int(scale * 1000) / 1000 * probe_interval


def suspicion_timeout(
    confirmations: int, *, expected: int, minimum: float, maximum: float
) -> float:
    """Return how long to wait before declaring a suspected member dead.

    The timeout falls from `maximum` to `minimum` on a log scale as independent confirmations
    arrive, so that the first confirmations have the largest effect.

    Args:
        confirmations: The number of members that have independently confirmed the suspicion,
            excluding the member that raised the suspicion; >= 0.
        expected: The number of confirmations at which `minimum` is reached (K in the paper); >= 0.
        minimum: The shortest timeout in seconds; > 0.
        maximum: The longest timeout in seconds; >= `minimum`.

    Returns:
        The timeout in seconds from the start of the suspicion, within [minimum, maximum]. As in
        HashiCorp's memberlist, values between the two bounds are whole milliseconds.

    Raises:
        ValueError: `minimum` exceeds `maximum`.

    >>> suspicion_timeout(0, expected=3, minimum=2.0, maximum=12.0)
    12.0
    >>> suspicion_timeout(1, expected=3, minimum=2.0, maximum=30.0)
    16.0
    >>> suspicion_timeout(3, expected=3, minimum=2.0, maximum=12.0)
    2.0
    """
    if minimum > maximum:
        raise ValueError(f"the minimum suspicion timeout {minimum} exceeds the maximum {maximum}")
    if expected < 1:
        return minimum
    if confirmations == 0:
        return maximum
    fraction = math.log(confirmations + 1) / math.log(expected + 1)
    raw = maximum - fraction * (maximum - minimum)
    return max(minimum, math.floor(raw * 1000) / 1000)


def confirmations_expected(mult: float, n: int) -> int:
    """Return K, the number of confirmations that reduces a suspicion's timeout to the minimum.

    K is 0 if too few of the `n` members could confirm the suspicion.
    """
    expected = int(mult) - 2
    return 0 if n - 2 < expected else max(expected, 0)


class Suspicion:
    """The state of an active suspicion of one member.

    Attributes:
        since: When the suspicion began, in seconds on the caller's clock.
        suspected_by: The member that raised the suspicion first.
        confirmed_by: The members that confirmed the suspicion, in order. No confirmation is added
            once `expected` confirmations have arrived.
        expected: The number of confirmations that reduces the timeout to `minimum` (K in the
            Lifeguard paper). If a peer declares the suspect dead before the suspect has had time to
            refute the suspicion, `expected` is set to 0. The timeout then drops to `minimum`.
        probe: The failed local probe that started the suspicion, or None if a peer's message
            started the suspicion.
    """

    __slots__ = ("confirmed_by", "expected", "maximum", "minimum", "probe", "since", "suspected_by")

    def __init__(
        self,
        suspected_by: str,
        since: float,
        *,
        expected: int,
        minimum: float,
        maximum: float,
        probe: ProbeRecord | None = None,
    ) -> None:
        self.suspected_by = suspected_by
        self.since = since
        self.expected = expected
        self.minimum = minimum
        self.maximum = maximum
        self.probe = probe
        self.confirmed_by: list[str] = []

    @property
    def timeout(self) -> float:
        """Seconds from `since` until the member is declared dead."""
        return suspicion_timeout(
            len(self.confirmed_by),
            expected=self.expected,
            minimum=self.minimum,
            maximum=self.maximum,
        )

    @property
    def deadline(self) -> float:
        """The time at which the suspicion times out: `since` plus the current `timeout`."""
        return self.since + self.timeout

    def confirm(self, name: str) -> bool:
        """Count a confirmation by `name`; return whether it counted, and so is gossiped further."""
        if len(self.confirmed_by) >= self.expected:
            return False
        if name == self.suspected_by or name in self.confirmed_by:
            return False
        self.confirmed_by.append(name)
        return True

    def shorten(self) -> None:
        """Shorten the suspicion timeout to `minimum`, because a peer declared the member dead."""
        self.expected = 0

    def evidence(self, health: int) -> Evidence:
        """Return this suspicion's current state, to include in an event about the suspect."""
        return Evidence(
            suspected_by=self.suspected_by,
            confirmed_by=tuple(self.confirmed_by),
            since=self.since,
            timeout=self.timeout,
            probe=self.probe,
            health=health,
        )
