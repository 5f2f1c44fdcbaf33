"""The exceptions of the `vivaldi` package, for invalid samples, coordinates and payloads.

A call that raises one of these exceptions leaves the state unchanged, except for rejection
counters.
"""

from __future__ import annotations

from enum import Enum


class Rejection(Enum):
    """Why a sample or a coordinate was rejected; `Stats.rejected` counts each reason."""

    SPACE = "coordinate of another space"
    DIMENSIONS = "coordinate of another number of dimensions"
    NOT_FINITE = "coordinate has a field that is not finite"
    VECTOR_RANGE = "vector is farther away than any accepted round trip"
    ERROR_RANGE = "claimed error is outside its range"
    HEIGHT_RANGE = "claimed height is outside its range"
    ADJUSTMENT_RANGE = "claimed adjustment is outside its range"
    RTT_RANGE = "round trip time is not a number of seconds within its range"
    MALFORMED = "payload is not an encoded coordinate"


class VivaldiError(Exception):
    """Base class of this package's exceptions."""

    def __reduce__(self) -> tuple[object, ...]:
        # Subclasses build their message from other arguments, so unpickling must skip `__init__`.
        return _restore, (type(self), self.args), self.__dict__


class DecodeError(VivaldiError):
    """A ping payload or a JSON mapping cannot be decoded as a coordinate or as saved state."""


class SampleRejected(VivaldiError):
    """`Client` rejected a peer's coordinate or a measured round trip time.

    The client is unchanged, except for its rejection counters.

    Attributes:
        reason: The reason for the rejection.
    """

    def __init__(self, reason: Rejection) -> None:
        super().__init__(reason.value)
        self.reason = reason


class InvalidCoordinate(SampleRejected):
    """A coordinate that was passed to `Client` or to `Peers.put` is invalid."""


class InvalidRtt(SampleRejected, ValueError):
    """A measured round-trip time is negative, greater than `Config.rtt_max`, or NaN."""


class IncompatibleCoordinates(VivaldiError, ValueError):
    """Two coordinates differ in `space` or `dimensions`, so no distance exists between them."""


def _restore(kind: type[Exception], args: tuple[object, ...]) -> Exception:
    return kind.__new__(kind, *args)
