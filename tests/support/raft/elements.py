"""Arbitrary msgpack elements."""

from __future__ import annotations

from hypothesis import strategies as st

from raft.membership.configuration import Configuration
from raft.packing import pack_numbers

#: What stands in good messages, or nearly: numbers at limits, columns, ids.
ELEMENTS = st.one_of(
    st.none(),
    st.booleans(),
    st.sampled_from((-1, 0, 1, 7, 2**31, 2**63 - 1, 2**63, 2**64 - 1)),
    st.sampled_from(("", "a", "b", "c", "\0", "é" * 300)),
    st.sampled_from([pack_numbers(numbers) for numbers in ((), (1, 1), (2, 2), (1, 2, 2, 1))]),
    st.sampled_from([bytes(4), bytes(8), b"\1\0\0\0", b"\xff" * 4, b"x"]),
    st.just(Configuration(("a", "b")).encode()),
    st.floats(),
    st.lists(st.integers(-9, 9), max_size=3),
    st.dictionaries(st.text(max_size=2), st.booleans(), max_size=2),
)
