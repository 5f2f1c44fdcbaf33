"""WAN address translation tolerates user data that has a key named `TaggedAddresses`."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.runtime.servers.consul.rules.translation import translated


@pytest.mark.parametrize("name", ["TaggedAddresses", "ServiceTaggedAddresses"])
@pytest.mark.parametrize("value", ["text", ["tag"], {"wan": 1}, {"wan": {"Address": "a"}}])
def test_user_data_is_not_mistaken_for_tagged_addresses(name: str, value: Any) -> None:
    node = {"Address": "10.0.0.1", "TaggedAddresses": {"wan": "198.18.0.1"}, "Meta": {name: value}}

    assert translated(node) == node | {"Address": "198.18.0.1"}


def test_a_service_gets_its_wan_address_and_port() -> None:
    service = {"ServiceTaggedAddresses": {"wan": {"Address": "198.18.0.1", "Port": 80}}}

    assert translated(service) == service | {"ServiceAddress": "198.18.0.1", "ServicePort": 80}
