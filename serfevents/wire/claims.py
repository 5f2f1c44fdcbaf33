"""Check, without decoding it, that a msgpack value contains the array elements that it claims.

msgpack allocates memory for as many elements as an array's header claims, at each level of nesting:
a few hundred bytes can take gigabytes. So `check_claims` is called before bytes of a peer are
decoded.

The packages that decode such bytes each have a copy of this module, because none imports another;
a test compares the copies.
"""

from __future__ import annotations

from typing import Final

import msgpack

# Headers of arrays with a two- or four-byte count. Maps are not preallocated, and the short form of
# an array claims at most 15 elements.
_ARRAY16: Final = 0xDC
_ARRAY32: Final = 0xDD


def check_claims(data: bytes) -> None:
    """Reject a value that ends before the elements that its arrays claim.

    Args:
        data: Begins with the value; bytes after it are ignored.

    Raises:
        ValueError: The value is cut off, or is not msgpack.

    Complexity: O(1) for most values, which have none of the headers; else O(length), some 5 ns a
    byte.

    >>> check_claims(bytes.fromhex("dc 0002 01 02"))
    >>> check_claims(bytes.fromhex("dc 1000 01 02"))
    Traceback (most recent call last):
    ValueError: an array claims more elements than there are
    """
    if _ARRAY16 not in data and _ARRAY32 not in data:
        return
    unpacker = msgpack.Unpacker(max_buffer_size=len(data))
    unpacker.feed(data)
    try:
        unpacker.skip()
    except msgpack.OutOfData:
        raise ValueError("an array claims more elements than there are") from None
