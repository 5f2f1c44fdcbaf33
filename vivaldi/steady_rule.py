"""The default update rule: accurate, stable, and resistant to false coordinates.

Each sample moves an internal *working* coordinate by one *step*. Peers receive the *smoothed*
coordinate, which is a moving average of the working coordinate. A sample's *residual* is the
difference between the measured and the estimated round trip time (RTT). The *typical* RTT is the
moving average of this node's samples. The command `python -m tests.benchmarks.vivaldi_figures`
compares the accuracy of this rule and Serf's rule. This rule differs from Serf's rule in the
following ways:

1. Each step is multiplied by typical RTT / sampled RTT. This factor is capped at `NEAR_MAX`. The
   weighting reduces relative errors, and favours nearby peers, which are the peers that
   applications usually select.
2. A step is split between the vector and the height, so that the estimated RTT normally changes by
   the size of the step. The change differs if the height reaches a bound, the two positions
   coincide, or centring (see 6) applies. Section 5.4 of the Vivaldi paper describes the split.
3. An outlier test gives a sample little or no weight if the sample's residual is many times larger
   than the local error estimate predicts. The test divides the residual by the sum of the sampled
   and the typical RTT. Dividing by the sampled RTT alone would give samples from nearby peers too
   little weight. A node whose error estimate is `LOST` or more skips this test, so that the node
   recovers after false samples or a network change.
4. Each field of a peer's coordinate must be within its valid range. If a peer reports an error
   estimate below `CLAIM_MIN`, the rule uses `CLAIM_MIN` instead.
5. The coordinate is smoothed. The larger the error estimate, the faster the smoothed coordinate
   follows the working coordinate. The upper limit on that speed decreases as the node collects
   samples.
6. An update subtracts a small fraction of the peer's position from the local position. This
   *centring* keeps the centroid of all nodes near the origin. Centring is skipped if the outlier
   test reduces the sample's weight to half or less. There is no other pull towards the origin,
   because such a pull would shrink distances.

The local coordinate has the following invariants, in which lower-case names are `Config` settings.
All fields are finite. The error estimate is within [`ERROR_MIN`, `error_max`], and the height is
within [`height_min`, `rtt_max`]. With the default `Config`, the vector is no longer than `REACH`
times `rtt_max`. Unless the coordinate is reset, one sample moves the working coordinate by at most
`position_step` times the larger of the filtered RTT sample and the estimated RTT. The smoothed
coordinate moves towards the working coordinate, and never beyond it.
"""

# Comparisons are written out: `min` and `max` are calls, and would slow each update by a fifth.
# ruff: noqa: FURB136, PLR1730

from __future__ import annotations

from random import Random

from vivaldi.config import Config
from vivaldi.coordinate import Coordinate
from vivaldi.errors import InvalidCoordinate, InvalidRtt, Rejection
from vivaldi.filters import LatencyFilters
from vivaldi.stats import Stats
from vivaldi.vectors import (
    SAME_PLACE,
    blended,
    difference_and_length,
    length,
    random_direction,
    stepped,
)

ERROR_MIN = 0.005
"""The lower bound of the local error estimate.

A sample's weight is proportional to the error estimate, so a coordinate with zero error would
never move again.
"""

CLAIM_MIN = 0.05
"""The lower bound for the error estimate that a peer reports.

A coordinate update treats any lower estimate as `CLAIM_MIN`.
"""

WRONG_MAX = 2.0
"""The cap on one sample's relative error when the coordinate's error estimate is updated."""

NEAR_MAX = 3.0
"""The maximum factor by which a sample from a nearby peer is given extra weight.

Each RTT sample moves the coordinate by one step. The step is scaled by the factor `min(average_rtt
/ sampled_rtt, NEAR_MAX)`, where `average_rtt` is this node's average RTT.
"""

DOUBT_SCALE = 2.0
"""The outlier threshold for RTT samples, as a multiple of the local error estimate.

A sample's relative residual is |sampled RTT - estimated RTT| / (sampled RTT + average RTT). If that
residual equals `DOUBT_SCALE` times the local error estimate, the sample's weight is halved. A
larger residual reduces the weight further. See also `DOUBT_ERROR_MIN` and `LOST`.
"""

DOUBT_ERROR_MIN = 0.15
"""The minimum value that the outlier test for RTT samples uses as the local error estimate.

See `DOUBT_SCALE`.
"""

DOUBT_MIN = 0.3
"""The minimum weight with which an outlying RTT sample updates the local error estimate.

The value is a fraction of the weight that the sample would have if it were not an outlier.
"""

LOST = 1.0
"""The error estimate at which a node stops detecting outliers among its RTT samples.

Outliers normally get less weight. With an error of `LOST` or more, the node's own coordinate is too
unreliable to identify outliers.

If 2/3 of `Config.error_max` is smaller than `LOST`, the smaller value is the threshold.
"""

STEP_MIN, STEP_MAX = 0.25, 0.8
"""The lower and upper bounds of the base step size of a coordinate update.

The residual is the difference between a sampled RTT and the estimated RTT. The step size is the
fraction of the residual by which the coordinate moves. The base step size is the local error
estimate, clamped to these bounds. The base step size is then multiplied by weights that depend on
the two nodes' error estimates, on the RTT, and on whether the sample is an outlier.
"""

TYPICAL_SHARE = 0.1
"""Weight of a new sample in the moving average of RTTs.

While the node's sample count is below 9, the weight is 1 / (count + 1) instead. See `SAMPLES_MAX`
for how samples are counted.
"""

REACH = 4.0
"""The maximum length of a coordinate's vector, in multiples of `Config.rtt_max`.

A peer's coordinate with a longer vector is rejected. If the local vector exceeds this length, the
local coordinate is reset.
"""

FOLLOWED_SAMPLES = 20
"""Limits how fast the smoothed coordinate follows the unsmoothed coordinate.

Peers receive the smoothed coordinate. Each update moves that coordinate a fraction of the way
towards the unsmoothed (`working`) coordinate. The fraction is at most `FOLLOWED_SAMPLES / count`,
where `count` is the node's RTT sample count (see `SAMPLES_MAX`). The fraction is never below
`Config.averaging`, even if that value exceeds the upper limit.
"""

SAMPLES_MAX = 400
"""The maximum value of a node's counter of round-trip time samples.

A higher count makes the smoothed coordinate change more slowly (see `FOLLOWED_SAMPLES`). Each
sample normally adds 1 to the count. While the node's error estimate is very high (see `LOST` for
the threshold), each sample instead reduces the count by `FOLLOWED_SAMPLES`.
"""

SETTLED = 0.1
"""If the local error estimate is below this threshold, centring is weakened.

Centring is a correction that keeps the centroid of all coordinates near the origin. At full
strength, centring would bias RTT estimates that are already accurate. Below the threshold, the
correction is therefore multiplied by `(error / SETTLED) ** 2`.
"""

CENTRING_REACH = 10.0
"""The distance from the origin, as a multiple of the RTT, beyond which centring is reduced.

Centring keeps the centroid of all nodes near the origin. In each update, centring subtracts a
fraction of the peer's position from the local position. That fraction is reduced if the peer is
farther from the origin than this distance.
"""


def check_ranges(other: Coordinate, config: Config) -> None:
    """Raise `InvalidCoordinate` if a field of `other` is not finite or is out of range."""
    longest = config.rtt_max
    if not other.is_finite:
        raise InvalidCoordinate(Rejection.NOT_FINITE)
    if not 0.0 <= other.error <= config.error_max:
        raise InvalidCoordinate(Rejection.ERROR_RANGE)
    if not 0.0 <= other.height <= longest:
        raise InvalidCoordinate(Rejection.HEIGHT_RANGE)
    if not -longest <= other.adjustment <= longest:
        raise InvalidCoordinate(Rejection.ADJUSTMENT_RANGE)
    if not length(other.vector) <= REACH * longest:
        raise InvalidCoordinate(Rejection.VECTOR_RANGE)


class SteadyRule:
    """The default algorithm for updating one node's Vivaldi coordinate.

    RTT samples move an internal coordinate, the working coordinate. Peers receive the smoothed
    coordinate, which is a moving average of the working coordinate.
    """

    def __init__(self, config: Config, rng: Random, stats: Stats) -> None:
        self._config = config
        self._rng = rng
        self._stats = stats
        self._vector_max = REACH * config.rtt_max
        self._lost = min(LOST, config.error_max * 2.0 / 3.0)
        # Invariant: a step and the centring together move the node by at most `position_step`; see
        # `CENTRING_REACH`.
        self._centring = min(config.centring, config.position_step / (2.0 * CENTRING_REACH))
        self._step_max = config.position_step - CENTRING_REACH * self._centring
        self._reset()

    def _reset(self) -> None:
        config = self._config
        self.filters = LatencyFilters(
            config.filter_window, config.filter_percentile, config.peers_max
        )
        self._samples = 0
        self._typical = 0.0
        self.replace(
            Coordinate(
                (0.0,) * config.dimensions, config.error_max, 0.0, config.height_min, config.space
            )
        )

    @property
    def working(self) -> Coordinate:
        """The unsmoothed coordinate, of which `coordinate` is a moving average."""
        return Coordinate(self._vector, self._error, 0.0, self._height, self._config.space)

    def replace(self, coordinate: Coordinate) -> None:
        """Replace the coordinate. The caller must already have validated `coordinate`."""
        self._vector = coordinate.vector
        self._height = max(coordinate.height, self._config.height_min)
        self._error = max(coordinate.error, ERROR_MIN)
        self.coordinate = self.working

    def check(self, other: Coordinate) -> None:
        """Raise `InvalidCoordinate` unless every field is finite and within its range."""
        check_ranges(other, self._config)

    def update(self, peer: str, other: Coordinate, rtt: float) -> Coordinate:
        """Update the coordinate from a peer's coordinate and RTT, and return the new coordinate.

        The caller must have checked that `other` has the same space and dimensions as the local
        coordinate.
        """
        config = self._config
        rtt_max = config.rtt_max
        other_error, other_height = other.error, other.height
        apart, size, outlying = difference_and_length(self._vector, other.vector)
        distance = size + self._height + other_height
        if not (
            0.0 <= other_error <= config.error_max
            and 0.0 <= other_height <= rtt_max
            and -rtt_max <= other.adjustment <= rtt_max
            and outlying <= self._vector_max
        ):
            self.check(other)
        if not 0.0 <= rtt <= rtt_max:
            raise InvalidRtt(Rejection.RTT_RANGE)
        estimate = distance + other.adjustment
        if not estimate > 0.0:
            estimate = distance
        rtt = self.filters.push(peer, rtt)
        if rtt < config.clock_resolution:
            # A sample below the clock's resolution is consistent with any estimate below that
            # resolution.
            rtt = config.clock_resolution
            if estimate < rtt:
                estimate = rtt
        share = TYPICAL_SHARE if self._samples > 8 else 1.0 / (self._samples + 1.0)
        typical = self._typical = self._typical + share * (rtt - self._typical)
        larger = rtt if rtt > estimate else estimate
        step, trust = self._learn(other_error, rtt, abs(rtt - estimate), typical)
        force = step * (rtt - estimate)
        pull = self._pull(outlying, larger) if trust > 0.5 else 0.0
        if size > SAME_PLACE:
            factor = force / distance
            self._vector = stepped(self._vector, apart, factor, other.vector, pull)
            height = self._height + (self._height + other_height) * factor
            # A peer's negative adjustment could push the height beyond what peers accept.
            height = height if height < rtt_max else rtt_max
            self._height = height if height > config.height_min else config.height_min
        else:
            apart = random_direction(len(apart), self._rng)
            self._vector = stepped(self._vector, apart, force, other.vector, pull)
        # A step ends at most 3 * rtt_max from the peer: two heights and an adjustment, each up to
        # rtt_max. Another 0.5 * rtt_max is reserved for centring.
        if outlying > (REACH - 3.5) * rtt_max and length(self._vector) > self._vector_max:
            self._stats.resets += 1
            self._reset()
            return self.coordinate
        return self._publish()

    def _pull(self, outlying: float, larger: float) -> float:
        """Return the factor for the correction that keeps the coordinates centred on the origin.

        The caller subtracts the peer's position, times this factor, from the local position.
        `outlying` is the peer's distance from the origin, and `larger` is the larger of the
        measured and the estimated round trip time.
        """
        pull = self._centring
        if self._error < SETTLED:
            share = self._error / SETTLED
            pull *= share * share
        if outlying > CENTRING_REACH * larger:
            pull *= CENTRING_REACH * larger / outlying
        return pull

    def _learn(
        self, other_error: float, rtt: float, residual: float, typical: float
    ) -> tuple[float, float]:
        """Update the local error estimate from one sample, and return `(step, trust)`.

        `step` is the distance to move, as a fraction of `residual`. `trust` is the sample's
        weight, which ranges from 0 for an outlier to 1 for a plausible sample.

        Args:
            other_error: The peer's error estimate, which the caller has already validated.
            rtt: The round trip time in seconds; > 0.
            residual: The absolute difference between the measured RTT and the RTT that the
                coordinates predict, in seconds.
            typical: The moving average of round trip times in seconds; > 0.
        """
        config = self._config
        error = self._error
        weight = error / (error + (other_error if other_error > CLAIM_MIN else CLAIM_MIN))
        trust = 1.0
        if error < self._lost:
            expected = error if error > DOUBT_ERROR_MIN else DOUBT_ERROR_MIN
            doubt = residual / ((rtt + typical) * DOUBT_SCALE * expected)
            doubt *= doubt
            trust = 1.0 / (1.0 + doubt * doubt)
        wrong = residual / rtt
        gain = config.error_step * weight * (trust if trust > DOUBT_MIN else DOUBT_MIN)
        learned = error + gain * ((wrong if wrong < WRONG_MAX else WRONG_MAX) - error)
        if learned > config.error_max:
            learned = config.error_max
        self._error = learned if learned > ERROR_MIN else ERROR_MIN
        near = typical / rtt
        step = error if error < STEP_MAX else STEP_MAX
        step = (step if step > STEP_MIN else STEP_MIN) * weight * trust
        step *= near if near < NEAR_MAX else NEAR_MAX
        return (step if step < self._step_max else self._step_max), trust

    def _publish(self) -> Coordinate:
        """Move the smoothed coordinate towards the working coordinate, and return the result."""
        config = self._config
        error = self._error
        vector, height = self._vector, self._height
        samples = self._samples
        if error >= self._lost:
            samples = samples - FOLLOWED_SAMPLES if samples > FOLLOWED_SAMPLES else 0
        elif samples < SAMPLES_MAX:
            samples += 1
        self._samples = samples
        share = 3.0 * error * error
        if share * samples > FOLLOWED_SAMPLES:
            share = FOLLOWED_SAMPLES / samples
        if share < config.averaging:
            share = config.averaging
        if share < 1.0:
            before = self.coordinate
            vector = blended(before.vector, vector, share)
            height = before.height + (height - before.height) * share
        own = self.coordinate = Coordinate(vector, error, 0.0, height, config.space)
        return own
