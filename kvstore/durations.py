"""`Milliseconds`: a duration that carries its unit, so that commands can refuse a bare number."""

from __future__ import annotations

from typing import Any, overload


class Milliseconds(int):
    """A whole number of milliseconds: the type of every `ttl` and `lock_delay`.

    `seconds` returns one, and so do the entries, sessions and configuration of a store. It
    compares, prints and is encoded as an `int`. `Put(key, value, ttl=entry.ttl)` therefore works.
    Wrap a number that you have computed, as in `Milliseconds(entry.expires - store.clock)`.

    The sum or difference of two durations is a duration. So is a duration that is multiplied or
    divided by an integer, unless the divisor is a multiple of 1,000, which converts it to a larger
    unit. All other arithmetic gives a plain number.

    >>> from kvstore.commands import Put
    >>> Put("cache", b"x", ttl=Milliseconds(250) + 2 * seconds(1)).ttl
    2250
    """

    __slots__ = ()

    @overload
    def __add__(self, other: Milliseconds, /) -> Milliseconds: ...
    @overload
    def __add__(self, other: int, /) -> int: ...
    def __add__(self, other: int, /) -> int:
        total = int.__add__(self, other)
        return Milliseconds(total) if type(other) is Milliseconds else total

    @overload
    def __sub__(self, other: Milliseconds, /) -> Milliseconds: ...
    @overload
    def __sub__(self, other: int, /) -> int: ...
    def __sub__(self, other: int, /) -> int:
        difference = int.__sub__(self, other)
        return Milliseconds(difference) if type(other) is Milliseconds else difference

    def __mul__(self, factor: int, /) -> Milliseconds:
        product: Any = int.__mul__(self, factor)
        return Milliseconds(product) if type(factor) is int else product

    __rmul__ = __mul__

    def __floordiv__(self, divisor: int, /) -> Milliseconds:
        quotient: Any = int.__floordiv__(self, divisor)
        return Milliseconds(quotient) if type(divisor) is int and divisor % 1000 else quotient


def seconds(duration: float) -> Milliseconds:
    """Convert seconds to `Milliseconds`, for a command's `ttl` or `lock_delay`, or for `now`.

    Raises:
        TypeError: `duration` is already `Milliseconds`, such as an entry's `ttl`.

    >>> seconds(1.5)
    1500
    """
    if type(duration) is Milliseconds:
        raise TypeError("the duration is already in milliseconds: pass it without kvstore.seconds")
    return Milliseconds(round(duration * 1000.0))


def with_unit(value: Any) -> Any:
    """Return a plain integer as `Milliseconds`. Leave any other value to the caller's checks."""
    return Milliseconds(value) if type(value) is int else value


def without_unit(value: Any) -> Any:
    """The inverse of `with_unit`."""
    return int(value) if type(value) is Milliseconds else value


def check_unit(field: str, value: object) -> None:
    """Raise TypeError if `value` is a plain number other than 0."""
    if type(value) is not Milliseconds and isinstance(value, int | float) and value:
        raise TypeError(
            f"{field} is a plain number, which has no unit: pass kvstore.seconds(...) or"
            " kvstore.Milliseconds(...)"
        )
