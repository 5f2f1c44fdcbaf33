"""The type checks of encoded records."""

import pytest

from kvstore.codec.records import is_record

FIELDS = ("key", b"value", 0, 1, 2, 3, None, 4)


@pytest.mark.parametrize("position", range(len(FIELDS)))
def test_each_field_of_a_record_has_its_type_checked(position):
    assert is_record(FIELDS)
    assert not is_record((*FIELDS[:position], True, *FIELDS[position + 1 :]))
