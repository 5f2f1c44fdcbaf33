"""Array lengths in msgpack headers are checked against the available bytes."""

import tracemalloc

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from serfevents.errors import DecodeError
from serfevents.wire.claims import check_claims
from serfevents.wire.dialect import ELEMENTS_MAX, decode_value

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.binary(max_size=40),
    lambda inner: (
        st.lists(inner, max_size=20) | st.dictionaries(st.binary(max_size=3), inner, max_size=20)
    ),
    max_leaves=40,
)


def claim(elements: int, header: bytes = b"\xdc", width: int = 2) -> bytes:
    """Return the header of an array or a map with so many elements, and none of them."""
    return header + elements.to_bytes(width, "big")


@pytest.mark.slow
@given(VALUES, st.binary(max_size=5))
def test_a_whole_value_passes_whatever_follows(value: object, behind: bytes) -> None:
    check_claims(msgpack.packb(value) + behind)


@pytest.mark.slow
@given(VALUES, st.data())
def test_an_array_that_is_cut_off_anywhere_is_refused(value: object, data: st.DataObject) -> None:
    packed = msgpack.packb([value] * 16)  # the first header is a long one
    cut = data.draw(st.integers(1, len(packed) - 1))

    with pytest.raises(ValueError, match="a msgpack array declares more elements than"):
        check_claims(packed[:cut])


@pytest.mark.parametrize(
    "header",
    [
        claim(ELEMENTS_MAX),
        claim(ELEMENTS_MAX, b"\xdd", 4),
        claim(ELEMENTS_MAX, b"\xde") + b"\x01",
        claim(ELEMENTS_MAX, b"\xdf", 4) + b"\x01",
        claim(1, b"\xde") + b"\x01" + claim(ELEMENTS_MAX),
        b"\x9f",
        b"\x8f\x01",
    ],
)
def test_headers_inside_each_other_cost_no_more_than_their_bytes(header: bytes) -> None:
    bombs = [header * depth for depth in (100, 500, 1000)]
    tracemalloc.start()
    try:
        for bomb in bombs:
            with pytest.raises(DecodeError, match="malformed"):
                decode_value(bomb)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()

    assert peak < 2_000_000  # with room for each claim: 33 MB
