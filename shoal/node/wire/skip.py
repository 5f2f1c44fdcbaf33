"""The request that advances a running store to a higher revision, for example after an import.

As a write, the request advances the store. As a read, the request only tests whether a server
supports it. The test is needed because an older server would ignore the write, and its revisions
would then differ.
"""

from __future__ import annotations

from typing import Final

#: The prefix of the request, which is also the whole response. No `kvstore` command begins with
#: these bytes.
SKIP: Final = b"\xc1skip"

#: The revision is limited to seven bytes, so that enough revisions remain after any request.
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
