"""Which ranges of keys a role's permissions cover.

Source: etcd server/auth/range_perm_cache.go.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final, TypeAlias

from attrs import frozen

READ, WRITE, READ_AND_WRITE = range(3)

#: The value of `range_end` that denotes a range without an upper bound.
NO_END: Final = b"\0"

#: A key range: the first key and the exclusive end. The end is None if there is no upper bound.
Interval: TypeAlias = tuple[bytes, bytes | None]


@frozen
class Permission:
    """A role's permission on one key, or on the range from `key` up to `range_end`.

    Attributes:
        kind: `READ`, `WRITE` or `READ_AND_WRITE`.
        key: The first key.
        range_end: The exclusive end of the range. An empty value means only `key`, and `NO_END`
            means that the range has no upper bound.
    """

    kind: int
    key: bytes
    range_end: bytes

    def allows(self, kind: int) -> bool:
        """Return whether this permission includes the given kind of access."""
        return self.kind in (kind, READ_AND_WRITE)


def interval(key: bytes, range_end: bytes) -> Interval:
    r"""Convert etcd's `key` and `range_end` to a pair (first key, exclusive end or None).

    >>> interval(b"a", b""), interval(b"a", b"c"), interval(b"a", NO_END)
    ((b'a', b'a\x00'), (b'a', b'c'), (b'a', None))
    """
    if not range_end:
        return key, key + b"\0"
    return key, None if range_end == NO_END else range_end


def covers(permissions: Iterable[Permission], kind: int, wanted: Interval) -> bool:
    """Return whether `permissions` together allow the access `kind` to every key in `wanted`.

    >>> halves = [Permission(READ, b"a", b"b"), Permission(READ, b"b", b"c")]
    >>> covers(halves, READ, (b"a", b"c")), covers(halves, READ, (b"a", b"d"))
    (True, False)
    """
    reached, end = wanted
    for start, stop in sorted(
        (interval(each.key, each.range_end) for each in permissions if each.allows(kind)),
        key=lambda pair: pair[0],
    ):
        if start > reached:
            return False
        if stop is None:
            return True
        reached = max(reached, stop)
        if end is not None and reached >= end:
            return True
    return False
