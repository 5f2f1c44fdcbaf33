"""The request that makes a running store skip revisions, for example after an import.

The write makes all later revisions greater than the revision that it contains. A client of Shoal
0.4 first checks for support with a read: `SKIP_EVERYWHERE` to any server, or else `SKIP` to each.
"""

from __future__ import annotations

from typing import Final

#: The prefix of the request, which is also the whole response. No `kvstore` command begins with
#: these bytes.
SKIP: Final = b"\xc1skip"

#: A read that is answered with the same bytes from store version 2, which every server supports.
SKIP_EVERYWHERE: Final = SKIP + b"2"

#: The size in bytes of the revision in the request. Seven bytes limit the requested revision to
#: less than 2**56, so later writes cannot overflow a 64-bit revision.
_REVISION_BYTES: Final = 7


def encode_skip(revision: int) -> bytes:
    """Encode a request to skip revisions, so that later writes get revisions above `revision`."""
    return SKIP + revision.to_bytes(_REVISION_BYTES, "big")


def decode_skip(data: bytes) -> int:
    """Decode a request to skip revisions (see `encode_skip`), and return its revision.

    >>> decode_skip(encode_skip(1 << 40))
    1099511627776
    """
    return int.from_bytes(data[len(SKIP) :][:_REVISION_BYTES], "big")
