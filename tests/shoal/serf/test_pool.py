"""Which members a Consul pool rejects, as far as a client can observe."""

from unittest.mock import Mock

import pytest

from memberlist import Node
from serfevents import decode_tags, encode_tags
from shoal.serf.pool import refusal

pytestmark = pytest.mark.real_time

SERVER = {"role": "consul", "dc": "dc1", "port": "8300"}
CLIENT = {"role": "node", "dc": "dc1"}


def member(name: str, tags: dict[str, str]) -> Node:
    return Node(name, ("10.0.0.1", 7946), encode_tags(tags, 5), bytes(6), 1)


def test_a_client_is_refused_by_servers_of_another_data_centre() -> None:
    pool = [member("web", CLIENT), member("srv", SERVER)]

    assert refusal(CLIENT, pool) is None
    assert refusal(CLIENT | {"dc": "dc2"}, pool) == (
        "srv is a Consul server in the datacenter 'dc1', but this member's `dc` tag is 'dc2'"
    )


@pytest.mark.parametrize("ours", [{}, {"dc": "dc2"}, {"role": "web", "dc": "dc2"}])
def test_the_datacenter_check_skips_members_that_are_not_consul_clients(
    ours: dict[str, str],
) -> None:
    assert refusal(ours, [member("srv", SERVER)]) is None


def test_a_pool_of_serf_may_span_data_centres() -> None:
    others = [member("web", CLIENT), Node("plain", ("10.0.0.2", 7946), b"\xff", bytes(6), 1)]

    assert refusal(CLIENT | {"dc": "dc2"}, others) is None


def test_the_tags_of_clients_are_not_decoded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("shoal.serf.pool.decode_tags", decode := Mock(wraps=decode_tags))
    named = member("named", CLIENT | {"app": "consul", "dc": "dc2"})

    assert refusal(CLIENT, [member("web", CLIENT), named, member("srv", SERVER)]) is None
    assert decode.call_count == 2
