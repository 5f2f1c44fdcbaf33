"""Every route with every permission, compared with a table and with HashiCorp's Consul."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.web.routes import ROUTES, find
from tests.interop.agents import until
from tests.runtime.consul.matrix import MASTER, Consul, told
from tests.support.consul.upstream import Original, without_consul

#: The callers that are permitted to make each request.
TABLE: Final = {
    row[26:]: row[:26].strip()
    for row in (Path(__file__).parent / "access.txt").read_text().splitlines()
    if not row.startswith("#")
}

#: The gossip of both has a key, so that keys can be listed.
KEY: Final = "AAAAAAAAAAAAAAAAAAAAAA=="

_SETTINGS: Final = f"""
    acl {{ enabled = true default_policy = "deny"
           tokens {{ master = "{MASTER}" agent = "{MASTER}" }} }}
    limits {{ http_max_conns_per_client = 1000 }} performance {{ raft_multiplier = 1 }}
"""

Answers = dict[str, dict[str, frozenset[str]]]


@pytest.fixture(scope="module")
def ours() -> Iterator[Answers]:
    tokens = {"master": MASTER, "agent": MASTER}
    with server(
        encrypt=KEY, acl_enabled=True, acl_default_policy="deny", acl_tokens=tokens
    ) as started:
        yield ask_all(Consul(started.host, started.port, "test"))


def ask_all(consul: Consul) -> Answers:
    """Ask for everything by every token."""
    with closing(consul):
        consul.prepare()
        return {row: consul.answers(row, *_spared(row)) for row in TABLE}


def _spared(row: str) -> tuple[str, ...]:
    """Return the tokens that must not ask: the server would leave."""
    return ("agent:write", "administrator") if "/agent/leave" in row else ()


def test_every_route_has_a_row() -> None:
    """A new route needs a row in `access.txt` that lists its permitted callers."""
    asked = {tuple(row.split(" ")[:2]) for row in TABLE}
    known = {(method, find(path.partition("?")[0])) for method, path in asked}

    assert {(method, path) for path in ROUTES for method in ROUTES[path]} - known == set()


@pytest.mark.slow
def test_each_permission_grants_what_the_table_specifies(ours: Answers) -> None:
    found = {row: told(answers) for row, answers in ours.items()}
    found["PUT /v1/agent/leave"] = found["PUT /v1/agent/leave"].replace("nobody", "agent:write")

    assert found == TABLE


def is_ready(consul: Consul) -> bool:
    """Return whether a server knows its administrator."""
    with closing(consul), suppress(OSError):
        return consul.ask("GET", "/v1/acl/tokens", None, MASTER)[0] == 200
    return False


def has_settled(consul: Consul) -> bool:
    """Return whether a server knows its coordinate and health, which takes Consul a while."""
    with closing(consul):
        places = consul.ask("GET", "/v1/coordinate/nodes", None, MASTER)[1]
        health = consul.ask("GET", "/v1/operator/autopilot/health", None, MASTER)[1]
    return "Coord" in places and '"Name"' in health


#: The requests that Consul serves and Shoal does not, with the reasons.
_LESS: Final = {
    "GET /debug/pprof/": "only programs in Go have such profiles",
    "PUT /v1/config {}": "it has no service mesh",
    "GET /v1/acl/info/{old}": "who shows a deleted token learns nothing",
    "GET /v1/query # query": "the right to tokens is none to queries",
    "GET /v1/query/{query}": "the same",
    "GET /v1/query/{query}/explain": "the same",
}

#: What ours answers and that original doesn't, and why.
_MORE: Final = {
    "GET /v1/acl/auth-methods": "the type `jwt` came with Consul 1.8",
    "GET /v1/acl/auth-method/trusted": "the same",
    "GET /v1/acl/binding-rules": "the same",
    "GET /v1/operator/autopilot/state": "came with Consul 1.9",
    "GET /v1/acl/tokens": "since Consul 1.8 they are listed with their secrets",
    "GET /v1/coordinate/datacenters": "the original runs without the port for other datacenters",
}


@pytest.mark.interop
@without_consul
def test_no_token_gets_more_access_than_upstream_grants(ours: Answers, tmp_path: Path) -> None:
    options = ("-server", "-bootstrap", f"-encrypt={KEY}", f"-hcl={_SETTINGS}")
    them = Original(tmp_path, *options)
    try:
        host, port = them.url.removeprefix("http://").split(":")
        until(lambda: is_ready(Consul(host, int(port), "them")))
        until(lambda: has_settled(Consul(host, int(port), "them")))
        theirs = ask_all(Consul(host, int(port), "them"))
    finally:
        them.kill()

    more = {
        row: (told(answers), told(theirs[row]))
        for row, answers in ours.items()
        if any(learned - theirs[row].get(name, learned) for name, learned in answers.items())
        or not answers.keys() <= theirs[row].keys()
    }
    less = {row for row, answers in ours.items() if not answers.keys() >= theirs[row].keys()}
    assert {row: both for row, both in more.items() if row not in _MORE} == {}
    assert less == _LESS.keys()
