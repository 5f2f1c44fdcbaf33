"""Entries as columns: valid entries survive a round trip, and anything else is rejected."""

from __future__ import annotations

import struct

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.entries import INDEX_MAX, NO_ENTRIES, TERM_MAX, Entries, Entry, EntryKind
from raft.packing import (
    ENTRIES_COLUMNS,
    Columns,
    pack_entries,
    pack_numbers,
    pack_strings,
    unpack_entries,
    unpack_numbers,
    unpack_strings,
)
from tests.support.raft.packing import CONFIGURATION, SAMPLE


@st.composite
def entries(draw: st.DrawFn) -> Entries:
    """Draw consecutive entries of all kinds, none too."""
    first = draw(st.integers(1, 2**40))
    term = draw(st.integers(1, 2**40))
    listed = []
    for offset in range(draw(st.integers(0, 12))):
        term += draw(st.sampled_from([0, 0, 0, 1, 7]))
        kind = draw(st.sampled_from(EntryKind))
        payload = b"" if kind is EntryKind.EMPTY else draw(st.binary(max_size=20))
        configuration = CONFIGURATION if kind is EntryKind.CONFIGURATION else None
        listed.append(Entry(term, first + offset, payload, kind, configuration))
    return Entries.of(listed)


# --- columns


@given(st.lists(st.integers(0, 2**64 - 1)))
def test_a_column_of_numbers_round_trips(numbers: list[int]) -> None:
    assert unpack_numbers(pack_numbers(numbers)) == tuple(numbers)


@given(st.lists(st.binary(max_size=40)))
def test_a_column_of_byte_strings_round_trips(strings: list[bytes]) -> None:
    assert unpack_strings(*pack_strings(strings)) == tuple(strings)


@pytest.mark.parametrize("column", [b"1234567", "12345678", None, 8, [1]])
def test_an_invalid_column_of_numbers_is_rejected(column: bytes) -> None:
    with pytest.raises(ValueError, match="a packed list of integers"):
        unpack_numbers(column)


@pytest.mark.parametrize(
    ("lengths", "blob"),
    [(b"\1\0\0", b"x"), ("\1\0\0\0", b"x"), (b"\1\0\0\0", "x"), (None, b""), (b"", None)],
)
def test_an_invalid_column_of_strings_is_rejected(lengths: bytes, blob: bytes) -> None:
    with pytest.raises(ValueError, match="a packed list of byte strings"):
        unpack_strings(lengths, blob)


@pytest.mark.parametrize(
    "sizes", [(), (4,), (6,), (2, 2), (3, 3), (0xFFFFFFFF,), (0xFFFFFFFF, 6, 0xFFFFFFFF)]
)
def test_lengths_that_do_not_add_up_are_refused(sizes: tuple[int, ...]) -> None:
    with pytest.raises(ValueError, match="do not add up to the size"):
        unpack_strings(struct.pack(f"<{len(sizes)}I", *sizes), b"12345")


# --- entries


@given(entries())
def test_entries_round_trip_through_columns(some: Entries) -> None:
    unpacked = unpack_entries(pack_entries(some))

    assert unpacked == some
    assert unpacked.first_index == some.first_index
    assert unpacked.size == some.size
    assert len(pack_entries(some)) == ENTRIES_COLUMNS


def test_a_batch_of_commands_round_trips() -> None:
    batch = Entries(1000, ((1000, 7), (1100, 8)), tuple(b"%d" % n for n in range(256)))

    assert unpack_entries(pack_entries(batch)) == batch
    assert unpack_entries(pack_entries(batch)).size == batch.size


def test_an_empty_batch_round_trips() -> None:
    assert unpack_entries(pack_entries(NO_ENTRIES)) is NO_ENTRIES


def test_an_empty_batch_keeps_its_first_index() -> None:
    assert unpack_entries(pack_entries(Entries(9, (), ()))).first_index == 9


def replaced(column: int, value: object) -> list[object]:
    """Return the columns of the sample with one of them replaced."""
    columns: list[object] = [*pack_entries(SAMPLE)]
    columns[column] = value
    return columns


@pytest.mark.parametrize(
    ("column", "value", "reason"),
    [
        (0, 0, "the first index of the packed entries"),
        (0, -1, "the first index of the packed entries"),
        (0, INDEX_MAX - 4, "the first index of the packed entries"),
        (0, True, "the first index of the packed entries"),
        (0, None, "the first index of the packed entries"),
        (0, b"7", "the first index of the packed entries"),
        (0, 8, "do not match their index range"),
        (1, b"", "do not match their index range"),
        (1, pack_numbers([8, 2, 10, 5]), "do not match their index range"),
        (1, pack_numbers([7, 2, 12, 5]), "do not match their index range"),
        (1, pack_numbers([7, 0, 10, 5]), "entries is out of range"),
        (1, pack_numbers([7, 5, 10, 2]), "entries is out of range"),
        (1, pack_numbers([7, 2, 10, TERM_MAX + 1]), "entries is out of range"),
        (1, pack_numbers([7, 2, 10, 2]), "are out of order"),
        (1, pack_numbers([7, 2, 10, 9, 10, 10]), "are out of order"),
        (1, pack_numbers([7, 2, 10, 9, 11, 8, 11, 10]), "are out of order"),
        (1, pack_numbers([7]), "not pairs of 8-byte integers"),
        (1, b"123", "not pairs of 8-byte integers"),
        (1, 7, "not pairs of 8-byte integers"),
        (2, b"", "do not add up to the size"),
        (4, b"123", "a packed list of integers"),
        (4, None, "a packed list of integers"),
        (4, pack_numbers([6]), "is outside the range"),
        (4, pack_numbers([12]), "is outside the range"),
        (4, pack_numbers([8]), "marked as empty has a payload"),
        (4, pack_numbers([9]), "an index is listed twice"),
        (5, pack_numbers([]), "different numbers of configurations"),
        (5, pack_numbers([9, 10]), "different numbers of configurations"),
        (7, b"x", "do not add up to the size"),
        (7, bytes(len(CONFIGURATION.encode())), "the encoded configuration"),
    ],
)
def test_invalid_packed_entries_are_rejected(column: int, value: object, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        unpack_entries(replaced(column, value))


@pytest.mark.parametrize(
    "columns",
    [
        (1, pack_numbers([1, 1]), b"", b"", b"", b"", b"", b""),
        (1, b"", b"", b"", pack_numbers([1]), b"", b"", b""),
        (1, b"", b"", b"", b"", pack_numbers([1]), b"", b""),
    ],
)
def test_an_empty_batch_has_neither_terms_nor_marks(columns: Columns) -> None:
    with pytest.raises(ValueError, match="but no payloads"):
        unpack_entries(columns)


def test_configurations_without_indexes_are_refused() -> None:
    columns = [*pack_entries(Entries(1, ((1, 1),), (b"x",)))]
    for lengths, blob, reason in (
        (b"\0\0\0\0", b"", "different numbers of configurations"),
        (b"", b"x", "do not add up to the size"),
    ):
        with pytest.raises(ValueError, match=reason):
            unpack_entries([*columns[:6], lengths, blob])


def test_empty_columns_of_another_type_are_refused() -> None:
    columns = [*pack_entries(Entries(1, ((1, 1),), (b"x",)))]

    with pytest.raises(ValueError, match="a packed list of integers"):
        unpack_entries([*columns[:4], None, b"", b"", b""])


@pytest.mark.parametrize("count", [0, 3, 7, 9])
def test_another_number_of_columns_is_refused(count: int) -> None:
    with pytest.raises(ValueError, match=r"entries have \d+ fields|not enough values"):
        unpack_entries([b""] * count)
