"""The request that makes a running store continue at a higher revision, as after an import.

As a write, the request advances the store. As a read, it only asks whether a server knows the
request: servers of earlier releases would ignore the write, and their revisions would then differ.
"""

from __future__ import annotations

from typing import Final

#: The first bytes of the request, and the whole response. No command of `kvstore` begins with them.
SKIP: Final = b"\xc1skip"

#: Seven bytes leave enough revisions after any request.
_REVISION_BYTES: Final = 7


def encode_skip(revision: int) -> bytes:
    """Return the request to continue above a revision."""
    return SKIP + revision.to_bytes(_REVISION_BYTES, "big")


def decode_skip(data: bytes) -> int:
    """Return the revision of a request that begins with `SKIP`.

    >>> decode_skip(encode_skip(1 << 40))
    1099511627776
    """
    return int.from_bytes(data[len(SKIP) :][:_REVISION_BYTES], "big")
