"""Filter expressions."""

from __future__ import annotations

import pytest

from shoal.runtime.servers.consul.rules.filters import FLAG, TEXT, FilterError, select


@pytest.mark.parametrize(
    ("words", "value"), [("1 t T true True TRUE", True), ("0 f F false False FALSE", False)]
)
def test_booleans_have_the_spellings_that_go_accepts(words: str, value: bool) -> None:
    records = [{"On": True}, {"On": False}]
    for word in words.split():
        assert select(f"On == {word}", {"On": FLAG}, records) == [{"On": value}]


def test_an_unpaired_surrogate_in_a_regular_expression_is_a_filter_error() -> None:
    with pytest.raises(FilterError, match="error parsing regexp: invalid UTF-8"):
        select(r'Name matches "\ud800"', {"Name": TEXT}, [{"Name": "a"}])
