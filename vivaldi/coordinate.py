"""A network coordinate: a node's position, its error estimate, and the distance formula.

This module defines the distance formula, the confidence band around an estimated round-trip time,
and two encodings of a coordinate: Serf's ping payload and Consul's JSON. This module does not
depend on the rules that update a coordinate.

Source: serf/coordinate (fields, distance), serf's ping delegate (payload), Consul's HTTP API
(field names in JSON); Lee et al. for the adjustment term, Vivaldi (2004) for the height.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from math import dist, isfinite, sqrt
from struct import Struct

import attrs
import msgpack

from vivaldi.errors import DecodeError, IncompatibleCoordinates
from vivaldi.vectors import Vector, length

PING_VERSION = 1
"""First byte of the payload that Serf puts into the acknowledgement of a ping."""

DIMENSIONS_MAX = 64
"""The maximum number of dimensions in a decoded coordinate or a `Config`; Serf uses 8."""

PAYLOAD_BYTES_MAX = 2048
"""The maximum size of a payload to decode; a coordinate with 64 dimensions takes 636 bytes."""

# Serf's own payloads have eight dimensions and only 64-bit floats, and therefore a fixed layout, in
# which a constant prefix precedes each float. `struct` decodes this layout faster than `msgpack`.
_SERF_PREFIXES = (
    bytes((PING_VERSION,)) + b"\x84\xaaAdjustment\xcb",
    b"\xa5Error\xcb",
    b"\xa6Height\xcb",
    b"\xa3Vec\x98\xcb",
    *[b"\xcb"] * 7,
)
_SERF_LAYOUT = Struct(">" + "".join(f"{len(prefix)}sd" for prefix in _SERF_PREFIXES))


def check_coordinate(value: object, what: str) -> None:
    """Raise `TypeError` unless `value` is a `Coordinate`."""
    if not isinstance(value, Coordinate):
        raise TypeError(f"{what} must be a Coordinate, not {type(value).__name__}")


@attrs.frozen
class Interval:
    """An estimated round trip time with its confidence band. All values are in seconds.

    If both coordinates have a height >= 0, then 0 <= `low` <= `estimate` <= `high`.

    Attributes:
        low: Lower end of the band, <= `estimate`.
        estimate: The distance between the two coordinates.
        high: Upper end of the band, >= `estimate`.
    """

    low: float
    estimate: float
    high: float


class Coordinate:
    """A position in a space whose distances are round trip times. Treat it as immutable.

    The class is not frozen, because each update creates a coordinate, and freezing would cost a
    tenth of the update time.

    Attributes:
        vector: The node's position in Euclidean space, as a tuple of `dimensions` values in
            seconds.
        error: The node's estimate of its own error, as a fraction of the round trip time; 0.0 is
            perfect, and a node without samples has `Config.error_max` (by default 1.5).
        adjustment: Seconds added to each distance estimate; may be negative. The adjustment stays
            zero unless the Vivaldi `Client` uses Serf's update rule (see `Config.serf`).
        height: The latency of the node's access link to the network core, in seconds; >= 0.
        space: The name of the coordinate space, such as "lan" or "wan". The name is not sent to
            peers. Distances are defined only between coordinates of the same space.
    """

    __slots__ = ("adjustment", "error", "height", "space", "vector")

    def __init__(
        self,
        vector: Vector,
        error: float = 1.5,
        adjustment: float = 0.0,
        height: float = 10e-6,
        space: str = "",
    ) -> None:
        self.vector = vector
        self.error = error
        self.adjustment = adjustment
        self.height = height
        self.space = space

    def __repr__(self) -> str:
        position = ", ".join(f"{x:.6g}" for x in self.vector)
        tag = f", space={self.space!r}" if self.space else ""
        return (
            f"Coordinate(({position}), error={self.error:.4g}, "
            f"adjustment={self.adjustment:.4g}, height={self.height:.4g}{tag})"
        )

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Coordinate):
            return NotImplemented
        return self._fields() == other._fields()

    __hash__ = None  # type: ignore[assignment]  # keys of dicts are names, not positions

    def _fields(self) -> tuple[Vector, float, float, float, str]:
        return self.vector, self.error, self.adjustment, self.height, self.space

    @property
    def dimensions(self) -> int:
        """The number of components in the vector."""
        return len(self.vector)

    @property
    def is_finite(self) -> bool:
        """Whether every field is finite (neither infinite nor NaN)."""
        return all(map(isfinite, (*self.vector, self.error, self.adjustment, self.height)))

    def is_compatible_with(self, other: Coordinate) -> bool:
        """Return whether `other` has the same `space` name and the same number of dimensions.

        `distance_to` requires compatible coordinates.
        """
        return len(self.vector) == len(other.vector) and self.space == other.space

    def distance_to(self, other: Coordinate) -> float:
        """Return the estimated round trip time between two coordinates.

        The estimate is the Euclidean distance plus both heights plus both adjustments. If that sum
        is not positive, the adjustments are left out.

        Args:
            other: A coordinate of the same space and dimensions.

        Returns:
            The estimate in seconds. It is >= 0 if both heights are >= 0.

        Raises:
            IncompatibleCoordinates: The two coordinates have different `space` names or numbers of
                dimensions.

        Complexity: O(dimensions).
        Source: serf/coordinate DistanceTo, without its rounding to nanoseconds.

        >>> here, there = Coordinate((0.75, 0.0), height=0.25), Coordinate((0.0, 1.0), height=0.5)
        >>> here.distance_to(there)
        2.0
        """
        check_coordinate(other, "other")
        if len(self.vector) != len(other.vector) or self.space != other.space:
            raise IncompatibleCoordinates(
                f"no distance from {self.dimensions} dimensions of space {self.space!r} "
                f"to {other.dimensions} of {other.space!r}"
            )
        raw = dist(self.vector, other.vector) + self.height + other.height
        adjusted = raw + self.adjustment + other.adjustment
        return adjusted if adjusted > 0.0 else raw

    def displacement_to(self, other: Coordinate) -> float:
        """Return how far a node has moved, if `self` and `other` are coordinates of that node.

        Returns:
            The distance that the vector moved plus the change in height, in seconds.

        Raises:
            IncompatibleCoordinates: The two coordinates have different `space` names or numbers of
                dimensions.
        """
        if not self.is_compatible_with(other):
            raise IncompatibleCoordinates(
                "the coordinates have different spaces or different numbers of dimensions"
            )
        return dist(self.vector, other.vector) + abs(self.height - other.height)

    @property
    def norm(self) -> float:
        """The distance from the origin in seconds: the vector's length plus the height."""
        return length(self.vector) + self.height

    def encode(self) -> bytes:
        """Return the payload that Serf agents put into the acknowledgement of a ping.

        The payload is a version byte followed by a msgpack map of Adjustment, Error, Height and
        Vec.
        """
        packed: bytes = msgpack.packb(self.to_json())
        return bytes((PING_VERSION,)) + packed

    @classmethod
    def decode(cls, payload: bytes, *, space: str = "") -> Coordinate:
        """Decode a coordinate from the payload of a ping's acknowledgement.

        As in Serf, missing fields are zero, and unknown fields and trailing bytes are ignored.
        This method does not check the ranges of the decoded values. `Client.update` checks those
        ranges, unless the client uses Serf's profile (`Config.serf()`).

        Args:
            payload: The bytes from `encode` or from a Serf agent; at most `PAYLOAD_BYTES_MAX`
                bytes.
            space: The name of the peer's coordinate space, such as "lan" or "wan". The payload does
                not contain this name.

        Raises:
            DecodeError: The payload is empty or too long, has an unsupported version byte, or does
                not contain a coordinate.
        """
        if not payload:
            raise DecodeError("the ping payload is empty")
        if payload[0] != PING_VERSION:
            raise DecodeError(f"the ping payload has version {payload[0]}, expected {PING_VERSION}")
        if len(payload) > PAYLOAD_BYTES_MAX:
            raise DecodeError(f"the ping payload is longer than {PAYLOAD_BYTES_MAX} bytes")
        if len(payload) == _SERF_LAYOUT.size:
            parts = _SERF_LAYOUT.unpack(payload)
            if parts[::2] == _SERF_PREFIXES:
                return cls(parts[7::2], parts[3], parts[1], parts[5], space)
        # `max_buffer_size` also limits the number of items that a list or map may declare. Without
        # that limit, msgpack would allocate memory for a hundred million items at each of hundreds
        # of nested headers.
        unpacker = msgpack.Unpacker(raw=False, max_buffer_size=PAYLOAD_BYTES_MAX)
        unpacker.feed(payload[1:])
        try:
            fields = unpacker.unpack()
        except (ValueError, TypeError, msgpack.OutOfData) as error:
            raise DecodeError(f"the ping payload is not msgpack: {error}") from error
        return cls.from_json(fields, space=space)

    def to_json(self) -> dict[str, float | list[float]]:
        """Return the coordinate with Serf's field names, as Consul's HTTP API shows it."""
        return {
            "Adjustment": self.adjustment,
            "Error": self.error,
            "Height": self.height,
            "Vec": list(self.vector),
        }

    @classmethod
    def from_json(cls, fields: object, *, space: str = "") -> Coordinate:
        """Create a coordinate from a parsed JSON object that has Serf's field names.

        Raises:
            DecodeError: `fields` is not a mapping, a field is not numeric, or `Vec` is not a list
                of at most `DIMENSIONS_MAX` numbers.
        """
        if not isinstance(fields, Mapping):
            raise DecodeError("a coordinate must be a map of Adjustment, Error, Height and Vec")
        vector = fields.get("Vec", ())
        if not isinstance(vector, Sequence) or isinstance(vector, str | bytes):
            raise DecodeError("the coordinate's Vec is not a list")
        if len(vector) > DIMENSIONS_MAX:
            raise DecodeError(f"the coordinate's Vec has more than {DIMENSIONS_MAX} dimensions")
        return cls(
            tuple([number(x, "Vec") for x in vector]),
            number(fields.get("Error", 0.0), "Error"),
            number(fields.get("Adjustment", 0.0), "Adjustment"),
            number(fields.get("Height", 0.0), "Height"),
            space,
        )


def number(value: object, field: str) -> float:
    """Convert `value`, a field of decoded JSON or msgpack, to a float."""
    if isinstance(value, bool) or not isinstance(value, int | float):
        raise DecodeError(f"{field} is not a number")
    try:
        return float(value)
    except OverflowError as error:
        raise DecodeError(f"{field} is too large for a float") from error


def confidence_band(
    estimate: float, error: float, other_error: float, *, factor: float
) -> Interval:
    """Return the confidence band around `estimate`, given the errors of both nodes.

    The relative error of a pair is the root mean square of both nodes' errors, multiplied by
    `factor`. The band ranges from `estimate` / r to `estimate` * r, where r is 1 plus that relative
    error. The band extends further above the estimate than below, because round trip times have no
    upper bound.

    Args:
        estimate: The estimated round trip time in seconds; >= 0.
        error: The relative error estimate (`Coordinate.error`) of one node; >= 0.
        other_error: The relative error estimate of the other node; >= 0.
        factor: Scales the error, and so the width of the band; > 0.

    >>> confidence_band(0.1, 0.25, 0.25, factor=4.0)
    Interval(low=0.05, estimate=0.1, high=0.2)
    """
    ratio = 1.0 + factor * sqrt((error * error + other_error * other_error) / 2.0)
    return Interval(estimate / ratio, estimate, estimate * ratio)
