"""The mapping between etcd's keys and leases and the store's keys and sessions.

etcd's keys are bytes, and the store's are strings without NUL. Each byte becomes the character with
the same code point, so ASCII is unchanged. NUL and 0x01 are escaped in a way that preserves key
order. A lease is a session whose ID is the lease ID in hexadecimal.
"""

from __future__ import annotations

import re
from typing import Final

_SESSION: Final = re.compile("[0-9a-f]{16}")

#: The `range_end` value that means "no upper bound".
NO_END: Final = b"\0"


def to_text(key: bytes) -> str:
    r"""Return the store's key for an etcd key; key order is preserved.

    >>> to_text(b"a/\0")
    'a/\x01\x01'
    """
    return key.decode("latin-1").replace("\x01", "\x01\x02").replace("\0", "\x01\x01")


def to_bytes(key: str) -> bytes:
    """Return etcd's key for a store key: the inverse of `to_text`.

    If code outside the dialect wrote a key with code points above 255, the key is returned as
    UTF-8.
    """
    try:
        plain = key.encode("latin-1")
    except UnicodeEncodeError:
        return key.encode()
    if b"\x01" not in plain:
        return plain
    return plain.replace(b"\x01\x01", b"\0").replace(b"\x01\x02", b"\x01")


def bounds(key: bytes, range_end: bytes) -> tuple[str, str | None]:
    """Return the first key and the exclusive end (None if unbounded) that a request selects."""
    start = to_text(key)
    if not range_end:
        # The range contains only `start`, because any longer escaped key continues with \x01\x01 or
        # a greater string.
        return start, start + "\x01"
    return start, None if range_end == NO_END else to_text(range_end)


def session_of(lease: int) -> str:
    """Return the session ID for a lease; the order of positive lease IDs is preserved."""
    return f"{lease & (2**64 - 1):016x}"


def lease_of(session: str) -> int:
    """Return the lease ID for a session; 0 for no session, or a session that is not a lease."""
    if not _SESSION.fullmatch(session):
        return 0
    number = int(session, 16)
    return number - 2**64 if number >= 2**63 else number
