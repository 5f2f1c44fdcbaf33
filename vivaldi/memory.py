"""The state that a node persists across restarts: its coordinate and recent round trip times.

Serf stopped writing coordinates into its snapshot, because a bad coordinate survived
every restart. In this package, three rules keep a bad coordinate from persisting:

1. Every field of a restored coordinate must be within its valid range.
2. The coordinate's error estimate is raised to at least `ERROR_RESTORED_MIN` (or to
   `Config.error_max`, if that is lower), so that new samples can correct the coordinate.
3. The error estimate is increased further, in proportion to the age of the saved state.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import isfinite

import attrs

from vivaldi.coordinate import Coordinate, number
from vivaldi.errors import DecodeError

FORMAT_VERSION = 1
"""The version of the format that `Memory.to_json` returns.

Adding a key that older releases can safely ignore does not change the version. Any other format
change increments the version, and older releases then reject the saved state. A saved state without
a `Version` key is read as version 1.
"""

ERROR_RESTORED_MIN = 0.3
"""The minimum error estimate of a restored coordinate.

The restored position may be out of date. A larger error estimate gives new samples more weight, so
that they correct the position sooner.
"""

ERROR_PER_HOUR = 0.1
"""The amount added to a restored coordinate's error estimate per hour since it was saved."""

ROUND_TRIPS_AGE_MAX = 3600.0
"""Saved round trip times are not restored if the saved state is older than this many seconds."""


@attrs.frozen
class Memory:
    """The exported state of a Vivaldi `Client`, as plain data that the caller can persist.

    Attributes:
        coordinate: The value of `Client.coordinate` at the time of the export.
        round_trips: Peers in the order they became known, each with its recent round trip
            times in seconds, oldest first.
    """

    coordinate: Coordinate
    round_trips: tuple[tuple[str, tuple[float, ...]], ...] = ()

    def to_json(self) -> dict[str, object]:
        """Return a mapping for `json.dumps`."""
        return {
            "Version": FORMAT_VERSION,
            "Coordinate": self.coordinate.to_json(),
            "Space": self.coordinate.space,
            "RoundTrips": [[peer, list(rtts)] for peer, rtts in self.round_trips],
        }

    @classmethod
    def from_json(cls, fields: object) -> Memory:
        """Create a `Memory` from a mapping that `to_json` returned.

        Unknown fields are ignored, and a missing `Version` counts as 1.

        Raises:
            DecodeError: `fields` does not have the format that `to_json` returns, or has a newer
                format version. This method does not check value ranges; `Client.restore` does.
        """
        if not isinstance(fields, Mapping) or not isinstance(fields.get("Space"), str):
            raise DecodeError("saved state must be a map of Coordinate, Space and RoundTrips")
        version = fields.get("Version", 1)
        if type(version) is not int or version < 1:
            raise DecodeError(
                f"the saved state's Version must be a positive integer, not {version!r}"
            )
        if version > FORMAT_VERSION:
            raise DecodeError(
                f"saved state has version {version}; this release reads up to {FORMAT_VERSION}: "
                "use the release that wrote it, or start without the saved state"
            )
        round_trips = fields.get("RoundTrips")
        if not isinstance(round_trips, Sequence) or isinstance(round_trips, str | bytes):
            raise DecodeError("the saved state's RoundTrips is not a list")
        return cls(
            Coordinate.from_json(fields.get("Coordinate"), space=fields["Space"]),
            tuple([_round_trips(pair) for pair in round_trips]),
        )


def _round_trips(pair: object) -> tuple[str, tuple[float, ...]]:
    match pair:
        case [str(peer), [*rtts]]:
            return peer, tuple([number(rtt, "RoundTrips") for rtt in rtts])
        case _:
            raise DecodeError("each entry of RoundTrips must be [peer, [seconds, ...]]")


def aged(memory: Memory, *, age: float, error_max: float) -> Memory:
    """Return a copy of the saved state `memory`, adjusted for its `age` in seconds."""
    if not isinstance(age, (int, float)):
        raise TypeError(f"age must be a number of seconds, not {type(age).__name__}")
    if not (isfinite(age) and age >= 0.0):
        raise ValueError(f"age must be finite and at least 0 seconds, not {age}")
    own = memory.coordinate
    error = max(own.error, ERROR_RESTORED_MIN) + ERROR_PER_HOUR * age / 3600.0
    coordinate = Coordinate(
        own.vector, min(error, error_max), own.adjustment, own.height, own.space
    )
    return Memory(coordinate, memory.round_trips if age <= ROUND_TRIPS_AGE_MAX else ())
