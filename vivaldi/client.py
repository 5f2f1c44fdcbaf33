"""The Vivaldi client, which updates one node's coordinate from round trip time samples.

This module checks that the peer's coordinate in each sample has the expected `space` name (such as
"lan") and number of dimensions. The module also counts accepted and rejected samples. The default
algorithm in steady_rule.py, or Serf's algorithm in serf_rule.py, checks the sample's values and
computes the new coordinate. The client does not store peers' coordinates; use `Peers` to store
them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from random import Random
from typing import NoReturn

from vivaldi.config import Config, Profile
from vivaldi.coordinate import Coordinate, Interval, check_coordinate, confidence_band
from vivaldi.errors import DecodeError, InvalidCoordinate, Rejection, SampleRejected
from vivaldi.memory import Memory, aged
from vivaldi.serf_rule import SerfRule
from vivaldi.stats import Stats
from vivaldi.steady_rule import SteadyRule, check_ranges

BAND_FACTOR = 1.6
"""Determines the width of the confidence band around an estimated round-trip time (RTT).

The band ranges from RTT / r to RTT * r, where r is 1 + `BAND_FACTOR` * error. Here, error
is the root mean square of the two nodes' error estimates.

With this factor, the band contains the true RTT for at least 80 % of the node pairs in the
PlanetLab data set, once the coordinates have converged.
"""


class Client:
    """One node's network coordinate.

    The client is deterministic: its state is a function of its configuration, the seed of `rng` and
    the sequence of its inputs. The client has no clock and no output queue; `update` returns the
    new coordinate directly. A sample (a peer's coordinate and a measured round trip time) is either
    used or rejected with `SampleRejected`. A rejected sample is counted in `stats`, and has no
    other effect.

    Args:
        config: The algorithm that updates the coordinate (`Config.profile`), and the algorithm's
            parameters; None for `Config()`.
        rng: The random generator that chooses a direction to move in when this node and a peer have
            the same position. Give each client a separate generator.

    >>> client = Client(Config(dimensions=2), rng=Random(7))
    >>> peer = Coordinate((0.03, 0.04), error=0.2, height=0.001)
    >>> for _ in range(100):
    ...     coordinate = client.update("peer", peer, 0.080)
    >>> f"{client.distance_to(peer):.2f} seconds"
    '0.08 seconds'
    """

    def __init__(self, config: Config | None = None, *, rng: Random) -> None:
        self.config = Config() if config is None else config
        for value, kind, name in ((self.config, Config, "config"), (rng, Random, "rng")):
            if not isinstance(value, kind):
                wanted, found = kind.__name__, type(value).__name__
                if wanted == found:  # Each package has a `Config`.
                    wanted = f"{kind.__module__}.{wanted}"
                    found = f"{type(value).__module__}.{found}"
                raise TypeError(f"{name} must be a {wanted}, not {found}")
        self.stats = Stats()
        rule = SerfRule if self.config.profile is Profile.SERF else SteadyRule
        self._rule: SerfRule | SteadyRule = rule(self.config, rng, self.stats)
        self._dimensions = self.config.dimensions
        self._space = self.config.space

    def __repr__(self) -> str:
        error = self._rule.coordinate.error
        return f"<{type(self).__name__}: {self._dimensions} dimensions, error {error:.2f}>"

    def __copy__(self) -> NoReturn:
        raise TypeError("a shallow copy of Client would share its state with the original")

    @property
    def coordinate(self) -> Coordinate:
        """The current coordinate, to send to peers; `update` returns the same value."""
        return self._rule.coordinate

    @property
    def working(self) -> Coordinate:
        """The local coordinate before smoothing.

        The property `coordinate` is a moving average of this value. With `Config.serf()` there is
        no smoothing, and the two coordinates are equal.
        """
        return self._rule.working

    @property
    def peers_known(self) -> int:
        """The number of peers with stored round trip times; at most `Config.peers_max`."""
        return len(self._rule.filters)

    def distance_to(self, other: Coordinate) -> float:
        """Return the estimated round trip time to a peer in seconds.

        Raises:
            IncompatibleCoordinates: `other` has a different `space` name or number of dimensions.
        """
        return self._rule.coordinate.distance_to(other)

    def interval_to(self, other: Coordinate) -> Interval:
        """Return the estimated round trip time to a peer, with a lower and an upper bound.

        Once the coordinates have converged, the true round trip time lies between the bounds for at
        least 80 % of the node pairs in the PlanetLab data set. The bounds do not indicate whether
        the peer can be reached.

        Args:
            other: The coordinate of a peer. If `other.error` is not between 0 and
                `Config.error_max`, `Config.error_max` is used instead.

        Raises:
            IncompatibleCoordinates: `other` and the local coordinate differ in their `space`
                attribute or in their number of dimensions.
        """
        check_coordinate(other, "other")
        own = self._rule.coordinate
        unsure = self.config.error_max
        other_error = other.error if 0.0 <= other.error <= unsure else unsure
        return confidence_band(own.distance_to(other), own.error, other_error, factor=BAND_FACTOR)

    def update(self, peer: str, other: Coordinate | bytes, rtt: float) -> Coordinate:
        """Update the coordinate from one sample: a peer, its coordinate and the measured RTT.

        Args:
            peer: The peer's name, under which recent round trip times are stored to filter
                outliers.
            other: The coordinate that the peer reports, or its bytes from `Coordinate.encode`.
            rtt: The round trip time in seconds; 0 <= rtt <= `Config.rtt_max`.

        Returns:
            The new coordinate, to send to peers.

        Raises:
            InvalidCoordinate: `other` is malformed, differs from the local coordinate in its
                `space` or dimensions, or has a field that is not finite; see the exception's
                `reason`. The default update rule has further checks, which `Config.serf()` omits.
                These checks reject a negative `error` or `height`, an `error` above
                `Config.error_max`, and a `height`, `adjustment` or `vector` that is too large for
                `Config.rtt_max`.
            InvalidRtt: `rtt` is out of range or NaN.

        Complexity: O(dimensions).
        """
        rule = self._rule
        try:
            if isinstance(other, bytes):
                other = self._decode(other)
            if len(other.vector) != self._dimensions or other.space != self._space:
                self._check_space(other)
            coordinate = rule.update(peer, other, rtt)
        except SampleRejected as rejected:
            self.stats.rejected[rejected.reason] += 1
            raise
        except (AttributeError, TypeError):  # checked only now, because most samples are valid
            check_coordinate(other, "other")
            if not isinstance(rtt, (int, float)):
                raise TypeError(
                    f"rtt must be a number of seconds, not {type(rtt).__name__}"
                ) from None
            if not isinstance(peer, str):
                raise TypeError(f"peer must be a string, not {type(peer).__name__}") from None
            raise
        stats = self.stats
        stats.updates += 1
        if rtt == 0.0:
            stats.zero_rtts += 1
        return coordinate

    def _decode(self, payload: bytes) -> Coordinate:
        try:
            return Coordinate.decode(payload, space=self._space)
        except DecodeError as error:
            raise InvalidCoordinate(Rejection.MALFORMED) from error

    def _check_space(self, other: Coordinate) -> None:
        """Check that `other` has this client's coordinate space name and number of dimensions."""
        if other.space != self._space:
            raise InvalidCoordinate(Rejection.SPACE)
        if len(other.vector) != self._dimensions:
            raise InvalidCoordinate(Rejection.DIMENSIONS)

    def set_coordinate(self, coordinate: Coordinate) -> None:
        """Replace the local coordinate; the stored round trip times and the counters are kept.

        With the default `Config`, `coordinate.adjustment` is discarded, and a `height` or `error`
        that is too small is increased to its minimum. With `Config.serf()`, the adjustment is kept.

        Raises:
            InvalidCoordinate: `coordinate` differs from the local coordinate in its `space` name or
                number of dimensions, or has a field that is not finite. With the default `Config`,
                the error is also raised if a field is outside the range that `update` accepts.
        """
        check_coordinate(coordinate, "coordinate")
        self._check_own(coordinate, self._rule.check)
        self._rule.replace(coordinate)

    def _check_own(self, own: Coordinate, check_fields: Callable[[Coordinate], None]) -> None:
        """Validate a new local coordinate."""
        try:
            self._check_space(own)
            check_fields(own)
        except SampleRejected as rejected:
            self.stats.rejected[rejected.reason] += 1
            raise

    def forget(self, peer: str) -> None:
        """Discard the stored round trip times to a peer that has left; ignore an unknown peer."""
        self._rule.filters.forget(peer)

    def export(self) -> Memory:
        """Return the state to persist across a restart.

        The state consists of the coordinate and the recent round trip times to each peer.
        """
        return Memory(self.coordinate, self._rule.filters.export())

    def restore(self, memory: Memory, *, age: float) -> None:
        """Restore the state that `export` returned before a restart.

        Every field of the saved coordinate must be within its valid range. The ranges are checked
        even with `Config.serf()`, which disables the range check for peers' coordinates. The
        restored coordinate's error estimate is raised to at least 0.3, and grows by 0.1 per hour of
        `age`, up to `Config.error_max`. The larger error estimate lets new samples quickly correct
        a bad coordinate. The saved round trip times are dropped if `age` exceeds one hour.

        Args:
            memory: The result of `export`.
            age: Seconds since the export, >= 0, on the caller's clock.

        Raises:
            InvalidCoordinate: The saved coordinate has a different `space` name or number of
                dimensions, or a field that is out of range.
            ValueError: `age` is negative or not finite.
        """
        if not isinstance(memory, Memory):
            raise TypeError(f"memory must be a Memory, not {type(memory).__name__}")
        younger = aged(memory, age=age, error_max=self.config.error_max)
        # Check the saved coordinate and not the aged one, because `aged` clamps an out-of-range
        # error.
        self._check_own(memory.coordinate, partial(check_ranges, config=self.config))
        self._rule.replace(younger.coordinate)
        self._rule.filters.restore(younger.round_trips, self.config.rtt_max)

    def check_invariants(self) -> None:
        """Assert the invariants that hold between method calls. Use this method only in tests."""
        own = self.coordinate
        assert len(own.vector) == self._dimensions
        assert own.is_finite, own
        if self.config.profile is Profile.STEADY:
            # In Serf's profile, as in Serf, a peer's negative error can push any field out of
            # range.
            check_ranges(own, self.config)
            check_ranges(self.working, self.config)
            assert own.height >= self.config.height_min, own
        assert self.peers_known <= self.config.peers_max
