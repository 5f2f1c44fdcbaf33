"""JSON fields are decoded as Consul decodes them."""

import pytest

from shoal.runtime.servers.consul.rules import records, shapes


def test_integer_fields_have_the_ranges_of_their_go_types() -> None:
    largest = {"Port": 2**63 - 1, "ModifyIndex": 2**64 - 1}
    assert records.SERVICE.read(largest) == largest
    for field, value in (("Port", 2**63), ("ModifyIndex", 2**64), ("ModifyIndex", -1)):
        with pytest.raises(shapes.Malformed, match="cannot unmarshal number"):
            records.SERVICE.read({field: value})
