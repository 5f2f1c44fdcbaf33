"""HTTP API behaviour that was observed on a real Consul but is not in any recording."""

from __future__ import annotations

import json
from collections.abc import Iterator
from http.client import HTTPConnection
from typing import Any
from urllib.parse import quote
from urllib.request import Request, urlopen

import dns.message
import dns.query
import dns.rcode
import pytest

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.web import request
from tests.support.consul.client import NODE, TIMEOUT, Client

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    with server() as started:
        yield started


@pytest.fixture
def ask(consul: Server) -> Client:
    return Client(consul)


def test_read_options_are_also_validated_in_key_writes(ask: Client) -> None:
    assert ask("PUT", "/v1/kv/a?wait=5", "v") == (400, "Invalid wait time")
    assert ask("DELETE", "/v1/kv/a?index=x") == (400, "Invalid index")
    assert ask("GET", "/v1/kv/?index=x") == (400, "Invalid index")


def test_an_unpaired_surrogate_is_replaced_as_in_go(ask: Client) -> None:
    half = json.loads('"\\ud800"')
    assert ask("PUT", "/v1/agent/service/register", {"Name": "web", "Tags": [half, "😀"]})[0] == 200
    assert ask("GET", "/v1/catalog/services")[1]["web"] == ["\ufffd", "😀"]
    assert ask("PUT", "/v1/catalog/register", {half: 1}) == (
        400,
        'Request decode failed: json: unknown field "?"',
    )
    ask("PUT", "/v1/agent/service/deregister/web")


def test_a_check_may_have_a_service_name_without_a_service_id(ask: Client) -> None:
    def register(**check: str) -> None:
        ask("PUT", "/v1/catalog/register", NODE | {"Check": {"Name": "c"} | check})

    def checks(service: str) -> list[str]:
        return [each["CheckID"] for each in ask("GET", f"/v1/health/checks/{service}")[1]]

    register(ServiceName="Ghost", CheckID="b")
    register(ServiceName="ghost", CheckID="a")
    assert checks("ghost") == ["a", "b"]

    register(ServiceName="other", CheckID="a")
    ask("PUT", "/v1/catalog/deregister", NODE | {"CheckID": "b"})
    assert (checks("ghost"), checks("other")) == ([], ["a"])
    ask("PUT", "/v1/catalog/deregister", NODE)


def test_the_kind_of_a_service_is_reported(ask: Client) -> None:
    gateway = {"ID": "gw", "Service": "gateway", "Kind": "mesh-gateway"}
    ask("PUT", "/v1/catalog/register", NODE | {"Service": gateway})
    ask("PUT", "/v1/agent/service/register", {"Name": "own", "Kind": "ingress-gateway"})

    assert ask("GET", "/v1/agent/services")[1]["own"]["Kind"] == "ingress-gateway"
    assert ask("GET", "/v1/catalog/service/own")[1][0]["ServiceKind"] == "ingress-gateway"
    assert ask("GET", "/v1/catalog/service/gateway")[1][0]["ServiceKind"] == "mesh-gateway"
    status, node = ask("GET", "/v1/internal/ui/node/n")
    assert (status, node["Node"], node["Checks"]) == (200, "n", [])
    assert [(each["ID"], each["Kind"]) for each in node["Services"]] == [("gw", "mesh-gateway")]

    ask("PUT", "/v1/agent/service/register", {"Name": "own"})
    assert ask("GET", "/v1/catalog/service/own")[1][0]["ServiceKind"] == ""
    ask("PUT", "/v1/agent/service/deregister/own")
    ask("PUT", "/v1/catalog/deregister", NODE)


def test_the_ui_endpoint_returns_404_for_an_unknown_node(ask: Client) -> None:
    assert ask("GET", "/v1/internal/ui/node/none") == (404, "")
    assert ask("GET", "/v1/internal/ui/node/") == (400, "Missing node name")


def test_a_key_is_not_released_with_an_invalid_session(ask: Client) -> None:
    assert ask("PUT", "/v1/kv/a?release=nobody", "v") == (200, False)


@pytest.mark.parametrize(
    ("given", "checks"),
    [
        ({}, ["serfHealth"]),
        ({"Checks": []}, []),
        ({"NodeChecks": []}, []),
        ({"Checks": ["serfHealth"], "NodeChecks": []}, []),
        ({"Checks": ["serfHealth"], "NodeChecks": ["serfHealth"]}, ["serfHealth"]),
    ],
    ids=str,
)
def test_an_empty_check_list_creates_a_session_without_checks(
    ask: Client, given: Any, checks: list[str]
) -> None:
    _, made = ask("PUT", "/v1/session/create", given)
    _, (session,) = ask("GET", f"/v1/session/info/{made['ID']}")

    assert (session["NodeChecks"], "Checks" in session) == (checks, False)


def test_deregistration_accepts_the_obsolete_address_field(ask: Client) -> None:
    ask("PUT", "/v1/catalog/register", NODE)

    assert ask("PUT", "/v1/catalog/deregister", {"Node": "n", "Address": ""}) == (200, True)
    assert ask("GET", "/v1/catalog/node/n") == (200, None)


@pytest.mark.parametrize(
    ("given", "kept"),
    [
        (None, (1, 1)),
        ({"Passing": 5}, (5, 0)),
        ({"Passing": 0}, (1, 1)),
        ({"Passing": 1, "Warning": -1}, (1, 1)),
        ({"Passing": 70_000, "Warning": 3}, (1, 1)),
    ],
    ids=str,
)
def test_invalid_dns_weights_default_to_one(ask: Client, given: Any, kept: tuple[int, int]) -> None:
    ask("PUT", "/v1/catalog/register", NODE | {"Service": {"Service": "w", "Weights": given}})
    _, (found,) = ask("GET", "/v1/catalog/service/w")

    assert tuple(found["ServiceWeights"].values()) == kept


def test_a_catalog_check_reports_its_kind_and_its_service_details(
    ask: Client,
) -> None:
    way = {"HTTP": "http://localhost/", "Interval": "5s"}
    check = {"Name": "c", "ServiceName": "w", "ServiceTags": ["t"], "Definition": way}
    ask("PUT", "/v1/catalog/register", NODE | {"Check": check})
    _, (found,) = ask("GET", "/v1/health/node/n")

    told = found["Type"], found["ServiceID"], found["ServiceName"], found["ServiceTags"]
    assert told == ("http", "", "w", ["t"])


@pytest.mark.parametrize("meta", [{"a b": "c"}, {"a": "b" * 513}, {"consul-a": "b"}], ids=str)
def test_a_service_has_the_same_limits_in_the_catalog_and_at_an_agent(
    ask: Client, meta: Any
) -> None:
    body = NODE | {"Service": {"Service": "w", "Meta": meta}}

    status, told = ask("PUT", "/v1/catalog/register", body)
    assert (status, "Couldn't load metadata pair" in told) == (500, True)
    status, told = ask("PUT", "/v1/agent/service/register", {"Name": "w", "Meta": meta})
    assert (status, "Couldn't load metadata pair" in told) == (400, True)


def test_a_missing_record_cannot_be_deleted_with_cas(ask: Client) -> None:
    operation = {"Node": {"Verb": "delete-cas", "Node": {"Node": "none"}}}

    status, told = ask("PUT", "/v1/txn", [operation])

    assert (status, "index is stale" in told) == (409, True)


def test_a_transaction_knows_services_and_checks_by_their_names(ask: Client) -> None:
    def run(verb: str) -> Any:
        service = {"Verb": verb, "Node": "n", "Service": {"Service": "by-name"}}
        check = {"Verb": verb, "Check": {"Node": "n", "Name": "by-name"}}
        return ask("PUT", "/v1/txn", [{"Service": service}, {"Check": check}])[1]["Results"]

    ask("PUT", "/v1/catalog/register", NODE)

    made = run("set")
    assert (made[0]["Service"]["ID"], made[1]["Check"]["CheckID"]) == ("by-name", "by-name")
    assert run("delete") == []
    assert ask("GET", "/v1/catalog/service/by-name") == (200, [])


@pytest.mark.parametrize(
    ("expression", "names"),
    [
        ("Service.Port == 0", ["plain"]),
        ("Service.Port != 0", []),
        ("Service.Connect.Native == false and Service.Proxy.Upstreams is empty", ["plain"]),
        ("Service.TaggedAddresses.lan.Port == 0", []),
    ],
)
def test_a_filter_treats_an_omitted_field_as_empty(
    ask: Client, expression: str, names: list[str]
) -> None:
    ask("PUT", "/v1/catalog/register", NODE | {"Service": {"Service": "plain"}})

    _, found = ask("GET", f"/v1/health/service/plain?filter={quote(expression)}")

    assert [each["Service"]["Service"] for each in found] == names


def test_names_of_queries_differ_by_more_than_case(ask: Client) -> None:
    service = {"Service": {"Service": "w"}}
    ask("POST", "/v1/query", service | {"Name": "one"})

    status, told = ask("POST", "/v1/query", service | {"Name": "ONE"})

    assert (status, "aliases an existing query name" in told) == (500, True)


def test_an_unterminated_template_is_rejected(ask: Client) -> None:
    query = {"Name": "open-", "Template": {"Type": "name_prefix_match"}}

    status, told = ask("POST", "/v1/query", query | {"Service": {"Service": "${name.full"}})

    assert (status, "Bad format '${name.full' in Service.Service" in told) == (500, True)


def test_an_identical_update_advances_the_modify_index_of_a_query(ask: Client) -> None:
    query = {"Name": "again", "Service": {"Service": "w"}}
    _, made = ask("POST", "/v1/query", query)
    path = f"/v1/query/{made['ID']}"
    _, (before,) = ask("GET", path)
    ask("PUT", path, query)
    _, (after,) = ask("GET", path)

    assert after["CreateIndex"] == before["CreateIndex"]
    assert after["ModifyIndex"] > before["ModifyIndex"]


def test_an_empty_prepared_query_answer_includes_the_soa_record(
    consul: Server, ask: Client
) -> None:
    node = {"Node": "fine", "Address": "10.0.0.2"}
    ask("PUT", "/v1/catalog/register", node | {"Service": {"Service": "named"}})
    ask("POST", "/v1/query", {"Name": "q", "Service": {"Service": "named"}})
    host, port = consul.agent.dns_address

    answer = dns.query.udp(dns.message.make_query("q.query.consul.", "AAAA"), host, TIMEOUT, port)

    assert (answer.rcode(), answer.answer) == (dns.rcode.NOERROR, [])
    assert answer.authority[0].to_text().startswith("consul. 0 IN SOA ns.consul.")


def test_coordinates_are_sorted_by_name_regardless_of_near(ask: Client) -> None:
    for node, place in (("far-1", 3.0), ("far-2", 2.0), ("far-3", 1.0)):
        coordinate = {"Vec": [place] * 8, "Error": 1.5, "Adjustment": 0, "Height": 1e-5}
        ask("PUT", "/v1/catalog/register", {"Node": node, "Address": "10.0.0.3"})
        ask("PUT", "/v1/coordinate/update", {"Node": node, "Coord": coordinate})

    _, found = ask("GET", "/v1/coordinate/nodes?near=far-3")

    names = [each["Node"] for each in found if each["Node"].startswith("far-")]
    assert names == ["far-1", "far-2", "far-3"]


def test_a_blocking_query_returns_when_an_older_state_is_restored(
    consul: Server, ask: Client
) -> None:
    ask("PUT", "/v1/kv/restored", 1)
    with urlopen(f"{consul.url}/v1/snapshot") as answer:
        older = answer.read()
    ask("PUT", "/v1/kv/restored", 2)
    index = ask("GET", "/v1/kv/restored")[1][0]["ModifyIndex"]

    waiting = HTTPConnection(consul.host, consul.port, timeout=TIMEOUT)
    waiting.request("GET", f"/v1/kv/restored?raw&index={index}&wait=5m")
    ask("GET", "/v1/kv/restored")  # the server has the first question by now

    urlopen(Request(f"{consul.url}/v1/snapshot", older, method="PUT")).close()

    assert waiting.getresponse().read() == b"1"
    waiting.close()


@pytest.mark.parametrize(
    ("path", "status"),
    [("/v1/kv/a?ns=x", 400), ("/v1/catalog/services?ns=x", 400), ("/v1/catalog/nodes?ns=x", 200)],
)
def test_a_namespace_in_a_request_is_not_ignored(ask: Client, path: str, status: int) -> None:
    assert ask("GET", path)[0] == status


@pytest.mark.parametrize("path", ["/v1/config", "/v1/acl/auth-method"])
def test_service_mesh_configuration_writes_are_rejected(ask: Client, path: str) -> None:
    assert ask("PUT", path, {"Kind": "service-defaults", "Name": "web"})[0] in {401, 404}


def test_a_negative_wait_uses_the_default() -> None:
    reading = request.Request(method="GET", path="", options={"wait": ["-1s"]}).reading()
    assert reading.wait == request.WAIT


def test_the_health_of_a_service_is_reported_as_one_word(consul: Server, ask: Client) -> None:
    ask("PUT", "/v1/agent/service/register", {"Name": "healthy"})
    path = "/v1/agent/health/service/name/healthy"

    with urlopen(Request(consul.url + path, headers={"Accept": "text/plain"})) as answer:
        assert (answer.headers["X-Consul-Reason"], answer.read()) == ("passing", b"passing")


def test_local_only_accepts_the_booleans_of_go(ask: Client) -> None:
    def response(word: str) -> Any:
        return ask("POST", f"/v1/operator/keyring?local-only={word}", {"Key": "?"})[1]

    for word in ("1", "t", "T", "true", "True", "TRUE"):
        assert "local-only can only be set for list requests" in response(word)
    for word in ("", "0", "f", "F", "false", "False", "FALSE"):
        assert "illegal base64" in response(word)
    assert 'parsing "tRUE": invalid syntax' in response("tRUE")
