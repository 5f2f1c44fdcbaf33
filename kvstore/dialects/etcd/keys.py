"""Maps etcd's keys to the store's keys, and etcd's leases to the store's sessions.

etcd's keys are bytes. The store's keys are strings, in which NUL is reserved for internal keys.
Each byte of an etcd key becomes the character whose code point is the byte's value, so printable
ASCII keys are unchanged. The bytes NUL and 0x01 are escaped in a way that preserves key order. An
etcd lease is stored as a session whose ID is the lease ID written as 16 hexadecimal digits.
"""

from __future__ import annotations

import re
from typing import Final

_SESSION: Final = re.compile("[0-9a-f]{16}")

#: The `range_end` value that means "no upper bound".
NO_END: Final = b"\0"


def to_text(key: bytes) -> str:
    r"""Convert an etcd key (bytes) to a `kvstore` key (a string), preserving the sort order.

    >>> to_text(b"a/\0")
    'a/\x01\x01'
    """
    return key.decode("latin-1").replace("\x01", "\x01\x02").replace("\0", "\x01\x01")


def to_bytes(key: str) -> bytes:
    """Convert a store key (`str`) to an etcd key (`bytes`); this is the inverse of `to_text`.

    A key with code points above 255, which cannot have been written through the etcd API, is
    encoded as UTF-8.
    """
    try:
        plain = key.encode("latin-1")
    except UnicodeEncodeError:
        return key.encode()
    if b"\x01" not in plain:
        return plain
    return plain.replace(b"\x01\x01", b"\0").replace(b"\x01\x02", b"\x01")


def bounds(key: bytes, range_end: bytes) -> tuple[str, str | None]:
    """Convert etcd's `key` and `range_end` to a half-open range (start, end) of store keys.

    The end is None if the range has no upper bound.
    """
    start = to_text(key)
    if not range_end:
        # The range contains only `start`, because any longer escaped key continues with \x01\x01 or
        # a greater string.
        return start, start + "\x01"
    return start, None if range_end == NO_END else to_text(range_end)


def session_of(lease: int) -> str:
    """Return the ID of the store session that represents an etcd lease.

    For positive lease IDs, the session IDs sort in the same order as the lease IDs.
    """
    return f"{lease & (2**64 - 1):016x}"


def lease_of(session: str) -> int:
    """Return the etcd lease ID for a session ID, or 0 if the session is not a lease."""
    if not _SESSION.fullmatch(session):
        return 0
    number = int(session, 16)
    return number - 2**64 if number >= 2**63 else number
