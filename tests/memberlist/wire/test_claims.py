"""Impossible lengths in msgpack headers are rejected, and valid ones never are."""

import tracemalloc

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from memberlist.errors import DecodeError
from memberlist.wire.claims import check_claims
from memberlist.wire.dialect import decode_fields

#: Values with many arrays inside each other, large enough to be looked at.
NESTED = st.recursive(
    st.integers(0, 2**64 - 1) | st.binary(max_size=40) | st.none() | st.floats(),
    lambda inner: st.lists(inner, max_size=20) | st.dictionaries(st.binary(max_size=3), inner),
    max_leaves=60,
).map(lambda value: msgpack.packb([[[0] * 20] * 12, value]))


@pytest.mark.slow
@given(NESTED, st.binary(max_size=9))
def test_a_value_that_is_whole_claims_no_more_than_it_holds(value: bytes, behind: bytes) -> None:
    check_claims(value + behind)


def peak(data: bytes) -> int:
    """Return the peak memory, in bytes, of reading the malformed `data`."""
    for _ in range(2):  # the first time, whoever counts lines takes notes
        tracemalloc.start()
        with pytest.raises(DecodeError, match="malformed"):
            decode_fields(data)
        found = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    return found


@pytest.mark.parametrize("size", [60, 192, 195, 500, 3000, 60_000, 131_070])
@pytest.mark.parametrize("header", [b"\xdc", b"\xdd\x00\x00", b"\x81\xa1k\xdc"])
def test_claims_cost_no_more_than_what_could_be_there(size: int, header: bytes) -> None:
    """At each level, as many elements as msgpack would accept: the size of the whole."""
    claim = header + min(size - 10, 65535).to_bytes(2, "big")
    data = (claim * size)[:size]

    assert peak(data) < 600 * size + 10_000
