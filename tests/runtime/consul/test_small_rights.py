"""Third-party programs work with only the permissions that their documentation requires."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import pytest

from shoal.consul.testing import Server, server
from tests.support.consul.policies import VAULT
from tests.support.consul.tokens import MASTER, Ask, asker, token

pytestmark = pytest.mark.real_time

#: Requests: the method, the path, the body, and the answer, or ... for any.
Requests = tuple[tuple[str, str, Any, Any], ...]

_LOCK: Final = "/v1/kv/vault/core/lock"
_VAULT: Final[Requests] = (
    ("PUT", f"{_LOCK}?acquire={{}}&flags=3304740253564472344", "me", True),
    ("GET", f"{_LOCK}?consistent", None, ...),
    ("PUT", "/v1/txn", [{"KV": {"Verb": "set", "Key": "vault/a", "Value": ""}}], ...),
    ("GET", "/v1/kv/vault/?keys&separator=/", None, ["vault/a", "vault/core/"]),
    ("PUT", "/v1/agent/service/register", {"ID": "vault:h:8200", "Name": "vault"}, None),
    (
        "PUT",
        "/v1/agent/check/register",
        {"ID": "sealed", "Name": "Sealed", "TTL": "5s", "ServiceID": "vault:h:8200"},
        None,
    ),
    ("PUT", "/v1/agent/check/pass/sealed?note=Vault+Unsealed", None, None),
    ("PUT", "/v1/agent/check/fail/sealed?note=Vault+Sealed", None, None),
    ("PUT", f"{_LOCK}?release={{}}&flags=3304740253564472344", "me", True),
    ("PUT", "/v1/agent/service/deregister/vault:h:8200", None, None),
)

#: The ACL rules for Nomad's agents.
NOMAD: Final = """
    agent_prefix "" { policy = "read" }  node_prefix "" { policy = "read" }
    service_prefix "" { policy = "write" }
"""
_TASK: Final = {"ID": "_nomad-task-1", "Name": "web", "Port": 80}
_NOMAD: Final[Requests] = (
    ("GET", "/v1/agent/self", None, ...),
    ("PUT", "/v1/agent/service/register?replace-existing-checks=true", _TASK, None),
    (
        "PUT",
        "/v1/agent/check/register",
        {"ID": "_nomad-check-1", "Name": "c", "TTL": "1m", "ServiceID": "_nomad-task-1"},
        None,
    ),
    ("PUT", "/v1/agent/check/update/_nomad-check-1", {"Status": "passing"}, None),
    ("GET", "/v1/agent/checks", None, ...),
    ("GET", "/v1/health/service/web?passing=1&stale", None, ...),
    ("PUT", "/v1/agent/service/register", _TASK | {"Name": "api"}, None),
    ("PUT", "/v1/agent/service/deregister/_nomad-task-1", None, None),
    ("GET", "/v1/agent/services", None, {}),
)

#: The ACL rules for a Patroni cluster called "main".
PATRONI: Final = """
    key_prefix "service/main" { policy = "write" }  session "test" { policy = "write" }
    service "main" { policy = "write" }
"""
_KEYS: Final = "/v1/kv/service/main"
_PATRONI: Final[Requests] = (
    ("PUT", f"{_KEYS}/initialize?cas=0", "1", True),
    ("PUT", f"{_KEYS}/leader?acquire={{}}", "a", True),
    ("PUT", f"{_KEYS}/members/a?acquire={{}}", "{}", True),
    ("GET", f"{_KEYS}/?recurse=1&consistent=1", None, ...),
    ("PUT", "/v1/agent/service/register", {"ID": "main/a", "Name": "main", "Tags": ["a"]}, None),
    ("PUT", "/v1/session/renew/{}", None, ...),
    ("PUT", "/v1/agent/service/deregister/main/a", None, None),
    ("DELETE", f"{_KEYS}/leader", None, True),
)

#: Whether the program makes a session, and which.
_SESSIONS: Final = {
    VAULT: {"Name": "Vault Lock", "TTL": "15s"},
    PATRONI: {"TTL": "15s", "LockDelay": "0.001s", "Behavior": "delete", "Checks": []},
}


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    tokens = {"master": MASTER, "agent": MASTER}
    started: Server
    with server(acl_enabled=True, acl_default_policy="deny", acl_tokens=tokens) as started:
        yield asker(started)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rules", "requests"),
    [(VAULT, _VAULT), (NOMAD, _NOMAD), (PATRONI, _PATRONI)],
    ids=["vault", "nomad", "patroni"],
)
def test_the_documented_permissions_are_sufficient(
    ask: Ask, rules: str, requests: Requests
) -> None:
    _, secret = token(ask, rules)
    session = ""
    if rules in _SESSIONS:
        status, made = ask("PUT", "/v1/session/create", _SESSIONS[rules], secret)
        assert status == 200, made
        session = made["ID"]

    for method, path, body, wanted in requests:
        status, told = ask(method, path.format(session), body, secret)
        assert (status, told) == (200, told if wanted is ... else wanted), path
        if "/service/register" in path:  # and the catalog has it
            assert ask("GET", f"/v1/catalog/service/{body['Name']}")[1], path
        if "/service/deregister" in path:
            assert ask("GET", "/v1/catalog/services")[1] == {"consul": []}
