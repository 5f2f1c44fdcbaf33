"""No request lets a token read or change more than its rules permit."""

from __future__ import annotations

import json
import logging
import select
import time
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from http.client import HTTPConnection
from types import SimpleNamespace
from typing import Any

import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.agent import state_client
from shoal.runtime.servers.consul.agent.agent import Agent
from shoal.runtime.servers.consul.web.request import Request as Asked
from shoal.runtime.servers.consul.web.response import Response, json_of
from shoal.runtime.servers.consul.web.routes import ROUTES
from shoal.sync import Member
from tests.support.consul.tokens import MASTER, Ask, asker, token

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    tokens = {"master": MASTER, "agent": MASTER}
    with server(acl_enabled=True, acl_default_policy="deny", acl_tokens=tokens) as started:
        yield started


@pytest.fixture
def ask(consul: Server) -> Ask:
    return asker(consul)


@pytest.fixture
def web(ask: Ask) -> str:
    """Return a token that may write the service `web` and nothing else; there is a `db` as well."""
    for name in ("web", "db"):
        check = {"CheckID": f"check-{name}", "ServiceID": name, "Status": "passing"}
        body = {"Node": "n", "Address": "10.0.0.1", "Service": {"Service": name}, "Check": check}
        assert ask("PUT", "/v1/catalog/register", body) == (200, True)
        assert ask("PUT", "/v1/agent/service/register", {"Name": name, "Check": {"TTL": "1h"}})
    return token(ask, 'service "web" { policy = "write" }')[1]


@pytest.mark.slow
def test_a_member_cannot_replace_a_live_member_by_claiming_its_id(consul: Server, ask: Ask) -> None:
    (own,) = (each for each in ask("GET", "/v1/agent/members")[1] if each["Name"] == "test")
    place, id_ = f"{own['Addr']}:{own['Port']}", own["Tags"]["id"]
    tags = {"dc": "dc1", "role": "node"}
    with (
        Member("a-twin", bind="127.0.0.1:0", join=[place], tags=tags | {"id": id_}),
        Member("b-other", bind="127.0.0.1:0", join=[place], tags=tags),
    ):
        deadline, names = time.monotonic() + 60, set[str]()
        while "b-other" not in names:  # the leader has looked at both by then
            assert time.monotonic() < deadline
            names = {each["Node"] for each in ask("GET", "/v1/catalog/nodes")[1]}

    assert "test" in names
    assert "a-twin" not in names


@pytest.mark.parametrize(
    "what",
    [
        {"Service": {"Service": "consul"}},
        {"Service": {"ID": "db", "Service": "web"}},
        {"Check": {"CheckID": "check-db", "ServiceID": "web"}},
        {"Check": {"Name": "own", "ServiceName": "web"}},
    ],
    ids=str,
)
def test_a_registration_cannot_replace_the_records_of_others(ask: Ask, web: str, what: Any) -> None:
    body = {"Node": "n", "Address": "10.0.0.1"} | what

    assert ask("PUT", "/v1/catalog/register", body, web) == (403, "Permission denied")


@pytest.mark.parametrize(
    "operation",
    [
        {"Service": {"Verb": "delete", "Node": "n", "Service": {"ID": "db", "Service": "web"}}},
        {"Service": {"Verb": "set", "Node": "n", "Service": {"ID": "db", "Service": "web"}}},
        {"Check": {"Verb": "delete", "Check": {"Node": "n", "CheckID": "check-db"}}},
        {
            "Check": {
                "Verb": "set",
                "Check": {"Node": "n", "CheckID": "c", "ServiceID": "db", "ServiceName": "web"},
            }
        },
        {"Check": {"Verb": "set", "Check": {"Node": "n", "CheckID": "c", "ServiceName": "web"}}},
    ],
    ids=str,
)
def test_a_transaction_cannot_replace_the_records_of_others(
    ask: Ask, web: str, operation: Any
) -> None:
    status, told = ask("PUT", "/v1/txn", [operation], web)

    assert (status, json.loads(told)["Errors"][0]["What"]) == (409, "Permission denied")


@pytest.mark.parametrize(
    ("what", "body"),
    [
        ("check", {"ID": "service:db", "Name": "c", "ServiceID": "web", "TTL": "1h"}),
        ("service", {"Name": "web", "Check": {"CheckID": "service:db", "TTL": "1h"}}),
        ("service", {"Name": "web", "ID": "db"}),
    ],
)
def test_an_agent_registration_cannot_replace_the_records_of_others(
    ask: Ask, web: str, what: str, body: Any
) -> None:
    assert ask("PUT", f"/v1/agent/{what}/register", body, web)[0] == 403

    assert ask("GET", "/v1/agent/checks")[1]["service:db"]["ServiceName"] == "db"


def test_an_alias_shows_only_what_its_token_may_read(ask: Ask, web: str) -> None:
    alias = {"ServiceID": "web", "AliasNode": "n", "AliasService": "db"}
    for name, secret in (("small", web), ("all", MASTER)):
        told = ask("PUT", "/v1/agent/check/register", alias | {"Name": name}, secret)
        assert told == (200, None)

    deadline, outputs = time.monotonic() + 60, [""]
    while "" in outputs:
        assert time.monotonic() < deadline
        checks = ask("GET", "/v1/agent/checks")[1]
        outputs = [checks[name]["Output"] for name in ("small", "all")]
    assert outputs == ["Service db could not be found on node n", "All checks passing."]


@pytest.mark.slow
def test_the_agent_master_token_is_valid_only_at_its_agent(ask: Ask) -> None:
    _, operator = token(ask, 'agent "test" { policy = "write" }')
    names = ("agent_master", "acl_agent_master_token")
    for secret, name in enumerate(names):
        told = ask("PUT", f"/v1/agent/token/{name}", {"Token": f"master{secret}"}, operator)
        assert told == (200, None)
    for name in ("agent_recovery", "master", "acl_master_token", "acl_default_token", ""):
        assert ask("PUT", f"/v1/agent/token/{name}", {"Token": "m"}, operator)[0] == 404

    assert ask("GET", "/v1/agent/self", token="master1")[0] == 200
    assert ask("GET", "/v1/agent/members", token="master1")[1]
    assert ask("GET", "/v1/agent/services", token="master1") == (200, {})
    assert ask("PUT", "/v1/event/fire/e", token="master1") == (403, "Permission denied")
    assert ask("GET", "/v1/kv/a", token="master1") == (403, "ACL not found")
    assert ask("GET", "/v1/agent/self", token="master0") == (403, "ACL not found")


def test_an_endpoint_without_a_permission_check_withholds_its_response(
    consul: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def careless(agent: Agent, request: Asked) -> Response:
        await agent.access(request)  # but what for?
        return json_of({"name": agent.settings.node_name})

    monkeypatch.setitem(ROUTES, "/v1/careless", {"GET": careless})

    assert asker(consul)("GET", "/v1/careless") == (403, "Permission denied")


def test_acl_read_permission_does_not_reveal_token_secrets(ask: Ask) -> None:
    _, reader = token(ask, 'acl = "read"')

    assert ask("GET", "/v1/acl/list", token=reader) == (403, "Permission denied")
    assert MASTER not in str(ask("GET", "/v1/acl/tokens", token=reader))


def test_listing_replicated_tokens_requires_replication_permission(ask: Ask) -> None:
    _, nobody = token(ask, "")

    told = [ask("PUT", f"/v1/acl/clone/{secret}", token=nobody) for secret in (MASTER, "absent")]

    assert told == [(403, "Permission denied")] * 2


def test_a_request_cannot_delete_its_own_token(ask: Ask) -> None:
    accessor, secret = token(ask, 'acl = "write"')
    path = f"/v1/acl/token/{accessor}"

    told = "Deletion of the request's authorization token is not permitted"
    assert ask("DELETE", path, token=secret) == (500, told)
    assert ask("DELETE", path) == (200, True)


def test_a_query_finds_what_its_own_token_may_see(ask: Ask, web: str) -> None:
    query = {"Service": {"Service": "db"}}
    ask("POST", "/v1/query", query | {"Name": "by-its-own", "Token": MASTER})
    ask("POST", "/v1/query", query | {"Name": "by-the-askers"})

    (found,) = ask("GET", "/v1/query/by-its-own/execute", token=web)[1]["Nodes"]
    assert found["Node"]["Node"] == "n"
    assert ask("GET", "/v1/query/by-the-askers/execute", token=web)[1]["Nodes"] == []


def test_an_unnamed_query_is_accessible_to_any_client_with_its_id(ask: Ask) -> None:
    session = ask("PUT", "/v1/session/create", {})[1]["ID"]
    _, nobody = token(ask, "")
    query = {"Session": session, "Service": {"Service": "web"}}

    code, made = ask("POST", "/v1/query", query, nobody)
    assert code == 200
    place = f"/v1/query/{made['ID']}"
    codes = [ask(method, place, query, nobody)[0] for method in ("GET", "PUT", "DELETE")]
    assert codes == [200, 200, 200]


def test_a_token_expires_at_its_expiration_time(ask: Ask) -> None:
    def made(**wanted: Any) -> Any:
        return ask("PUT", "/v1/acl/token", wanted)[1]

    expiry = (datetime.now(UTC) + timedelta(hours=1)).isoformat().replace("+00:00", "Z")
    told = made(ExpirationTime=expiry)

    assert told["ExpirationTime"] == expiry
    assert (
        made(ExpirationTime="2000-01-01T00:00:00Z") == "ExpirationTime cannot be before CreateTime"
    )
    path = f"/v1/acl/token/{told['AccessorID']}"
    assert ask("PUT", path, told)[0] == 200
    assert "Cannot change expiration time" in ask("PUT", path, {"ExpirationTTL": "2h"})[1]


def test_a_local_token_rejects_a_service_identity_with_datacenters(ask: Ask) -> None:
    web = {"ServiceName": "web", "Datacenters": ["dc2"]}
    told = ask("PUT", "/v1/acl/token", {"ServiceIdentities": [web], "Local": True})[1]
    assert "cannot specify a list of datacenters" in told


def test_listing_tokens_by_an_unused_auth_method_returns_none(ask: Ask) -> None:
    assert ask("GET", "/v1/acl/tokens?authmethod=ldap") == (200, [])


def test_list_permission_applies_only_to_keys(ask: Ask) -> None:
    told = ask("PUT", "/v1/acl/policy", {"Name": "lists", "Rules": 'operator = "list"'})
    assert told == (500, 'Invalid operator policy: "list"')


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/v1/event/list", "/v1/kv/blocked", "/v1/agent/service/web"])
def test_a_blocking_query_reveals_nothing_after_its_token_is_deleted(
    consul: Server, ask: Ask, web: str, path: str
) -> None:
    del web  # so that there is a service
    ask("PUT", "/v1/kv/blocked", 1)
    ask("PUT", "/v1/event/fire/e")
    kinds = ("event", "key", "service")
    rules = "\n".join(f'{kind}_prefix "" {{ policy = "read" }}' for kind in kinds)
    accessor, secret = token(ask, rules)
    waiting = HTTPConnection(consul.host, consul.port, timeout=60)
    waiting.request("GET", path, headers={"X-Consul-Token": secret})
    first = waiting.getresponse()
    first.read()
    index, content = (first.headers[f"X-Consul-{name}"] for name in ("Index", "ContentHash"))
    news = f"index={index}" if index else f"hash={content}"
    # The server has this question before it hears of anything that follows.
    waiting.request("GET", f"{path}?wait=5m&{news}", headers={"X-Consul-Token": secret})

    ask("DELETE", f"/v1/acl/token/{accessor}")
    ask("PUT", "/v1/event/fire/e")
    ask("PUT", "/v1/kv/blocked", 2)
    ask("PUT", "/v1/agent/service/register", {"Name": "web", "Port": 1})

    answer = waiting.getresponse()
    assert (answer.status, answer.read()) == (403, b"ACL not found")
    waiting.close()


def test_the_log_stream_stops_when_its_token_is_deleted(consul: Server, ask: Ask) -> None:
    accessor, secret = token(ask, 'agent_prefix "" { policy = "read" }')
    reading = HTTPConnection(consul.host, consul.port, timeout=60)
    reading.request("GET", "/v1/agent/monitor", headers={"X-Consul-Token": secret})
    log = reading.getresponse()
    assert log.headers["Content-Type"] == "text/plain; charset=utf-8"
    logger = logging.getLogger("shoal.runtime.servers.consul.test")
    while not select.select([reading.sock], [], [], 0.05)[0]:
        logger.warning("public")
    assert b"public" in log.readline()

    ask("DELETE", f"/v1/acl/token/{accessor}")
    logger.warning("private")

    assert b"private" not in log.read()
    reading.close()


@pytest.mark.slow
def test_cached_permissions_at_a_client_agent_do_not_outlast_a_wait(
    consul: Server, ask: Ask
) -> None:
    port = ask("GET", "/v1/agent/members")[1][0]["Port"]
    accessor, secret = token(ask, 'event_prefix "" { policy = "read" }')
    with server(
        node_name="client",
        server=False,
        bootstrap_expect=0,
        join=(f"127.0.0.1:{port}",),
        acl_enabled=True,
        acl_tokens={"agent": MASTER},
    ) as client:
        waiting, headers = HTTPConnection(client.host, client.port), {"X-Consul-Token": secret}
        waiting.request("GET", "/v1/event/list", headers=headers)
        first = waiting.getresponse()
        assert (first.status, first.read()[:1]) == (200, b"[")
        news = f"/v1/event/list?wait=5m&index={first.headers['X-Consul-Index']}"
        waiting.request("GET", news, headers=headers)

        ask("DELETE", f"/v1/acl/token/{accessor}")
        ask("PUT", "/v1/event/fire/news")

        assert waiting.getresponse().read() == b"ACL not found"
        waiting.close()


def test_a_blocking_query_reveals_nothing_after_its_token_expires(
    consul: Server, ask: Ask, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask("PUT", "/v1/kv/expiring", 1)
    _, secret = token(ask, 'key_prefix "" { policy = "read" }', ExpirationTTL="1m")
    waiting = HTTPConnection(consul.host, consul.port, timeout=60)
    waiting.request("GET", "/v1/kv/expiring", headers={"X-Consul-Token": secret})
    first = waiting.getresponse()
    assert first.read()
    news = f"/v1/kv/expiring?wait=5m&index={first.headers['X-Consul-Index']}"
    waiting.request("GET", news, headers={"X-Consul-Token": secret})
    ask("GET", "/v1/kv/expiring")  # the server has the question by now

    later = SimpleNamespace(time=lambda: time.time() + 61)
    monkeypatch.setattr(state_client, "time", later)
    ask("PUT", "/v1/kv/expiring", 2)

    answer = waiting.getresponse()
    assert (answer.status, answer.read()) == (403, b"ACL not found")
    waiting.close()


@pytest.mark.slow
def test_list_permission_omits_unreadable_keys() -> None:
    with server(
        acl_enabled=True,
        acl_default_policy="deny",
        acl_key_list_policy=True,
        acl_tokens={"master": MASTER, "agent": MASTER},
    ) as consul:
        ask = asker(consul)
        for key in ("a/1", "a/2", "b"):
            ask("PUT", f"/v1/kv/{key}", "v")
        rules = 'key_prefix "a/" { policy = "list" } key "a/2" { policy = "deny" }'
        _, lists = token(ask, rules)
        _, reads = token(ask, 'key_prefix "a/" { policy = "read" }')

        assert ask("GET", "/v1/kv/a/?keys", token=lists) == (200, ["a/1"])
        assert ask("GET", "/v1/kv/?keys", token=lists) == (403, "Permission denied")
        assert ask("GET", "/v1/kv/a/?keys", token=reads) == (403, "Permission denied")


@pytest.mark.slow
def test_an_agent_without_a_token_registers_with_its_services_tokens() -> None:
    with server(
        acl_enabled=True, acl_default_policy="deny", acl_tokens={"master": MASTER}
    ) as consul:
        ask = asker(consul)
        _, secret = token(ask, 'service "web" { policy = "write" }')

        def instances() -> int:
            return len(ask("GET", "/v1/catalog/service/web")[1])

        ask("PUT", "/v1/agent/service/register", {"Name": "web"}, secret)
        assert instances() == 1
        ask("PUT", "/v1/agent/service/deregister/web", None, secret)
        assert instances() == 0


@pytest.mark.slow
def test_an_agents_own_token_needs_no_permission_for_its_services() -> None:
    with server(
        acl_enabled=True, acl_default_policy="deny", acl_tokens={"master": MASTER}
    ) as consul:
        ask = asker(consul)
        read = 'service_prefix "" { policy = "read" }'
        _, own = token(ask, f'node "test" {{ policy = "write" }} {read}')
        _, default = token(ask, 'service "web" { policy = "write" }')
        for name, secret in (("agent", own), ("default", default)):
            ask("PUT", f"/v1/agent/token/{name}", {"Token": secret})

        def checks() -> list[str]:
            found = ask("GET", "/v1/health/service/web")[1]
            return [check["CheckID"] for each in found for check in each["Checks"]]

        for secret in ("", default):
            ask("PUT", "/v1/agent/service/register", {"Name": "web"}, secret)
            assert checks() == ["serfHealth"]
            ask("PUT", "/v1/agent/service/maintenance/web?enable=true", None, secret)
            assert checks() == ["serfHealth", "_service_maintenance:web"]
            ask("PUT", "/v1/agent/service/deregister/web", None, secret)
            assert checks() == []
