"""A null item of a JSON array is decoded as the zero value of the item's type."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from shoal.consul.testing import server
from tests.support.consul.client import NODE, Client

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def send() -> Iterator[Client]:
    tokens = {"master": "root", "agent": "root"}
    with server(acl_enabled=True, acl_tokens=tokens) as started:
        yield Client(started)


@pytest.mark.parametrize(
    ("path", "body", "field"),
    [
        ("agent/service/register", {"Name": "web"}, "Checks"),
        ("catalog/register", NODE, "Checks"),
        ("session/create", {}, "ServiceChecks"),
        ("acl/token", {}, "Policies"),
        ("acl/token", {}, "Roles"),
        ("acl/token", {"Local": True}, "ServiceIdentities"),
        ("acl/token", {}, "NodeIdentities"),
        ("acl/role", {"Name": "role"}, "Policies"),
    ],
)
def test_a_null_object_is_an_empty_object(
    send: Client, path: str, body: dict[str, Any], field: str
) -> None:
    url = f"/v1/{path}?token=root"

    assert send("PUT", url, body | {field: [None]}) == send("PUT", url, body | {field: [{}]})


def test_a_null_component_of_a_coordinate_is_zero(send: Client) -> None:
    body = {"Node": "n", "Coord": {"Vec": [None] * 8}}

    assert send("PUT", "/v1/coordinate/update?token=root", body)[0] == 200
