"""DNS responses, tested first as pure functions and then through a server's sockets."""

from __future__ import annotations

import asyncio
import socket
from contextlib import ExitStack
from itertools import product
from typing import Any
from uuid import UUID

import dns.edns
import dns.flags
import dns.message
import dns.name
import dns.opcode
import dns.query
import dns.rcode
import dns.rdatatype
import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.dns import recursion
from shoal.runtime.servers.consul.dns import server as dns_server
from shoal.runtime.servers.consul.dns.messages import read_question, refuse, write_answer
from shoal.runtime.servers.consul.rules.dns_answers import (
    Answer,
    Record,
    address_answer,
    is_healthy,
    node_answer,
    service_answer,
)
from shoal.runtime.servers.consul.rules.dns_config import DnsConfig, read_dns_config
from shoal.runtime.servers.consul.rules.dns_names import Kind, Target, read_name
from shoal.runtime.servers.consul.state import health
from shoal.runtime.servers.consul.state.calls import READS
from tests.support.consul.datacenters import ask

pytestmark = pytest.mark.real_time

CONFIG = DnsConfig()


def instance(node: str, address: str, **service: Any) -> dict[str, Any]:
    """Return a service instance in the format that the state uses."""
    return {
        "Node": {"Node": node, "Address": address, "Datacenter": "dc1", "Meta": {}},
        "Service": {"Address": "", "Port": 80, "Weights": {"Passing": 5, "Warning": 2}, **service},
        "Checks": [{"Status": "passing"}],
    }


# --- names


@pytest.mark.parametrize(
    ("name", "target"),
    [
        ("n1.node.consul.", Target(Kind.NODE, "n1")),
        ("N1.NODE.Dc2.CONSUL.", Target(Kind.NODE, "n1", "", "dc2")),
        ("a.node.node.consul.", Target(Kind.NODE, "a.node")),
        ("web.service.consul.", Target(Kind.SERVICE, "web")),
        ("a.b.web.service.consul.", Target(Kind.SERVICE, "web", "a.b")),
        ("_web._v2.service.consul.", Target(Kind.SERVICE, "web", "v2")),
        ("_web._tcp.service.consul.", Target(Kind.SERVICE, "web")),
        ("q.query.consul.", Target(Kind.QUERY, "q")),
        ("0a000102.addr.consul.", Target(Kind.ADDRESS, "10.0.1.2")),
        ("1.0.0.10.in-addr.arpa.", Target(Kind.REVERSE, "10.0.0.1")),
        ("consul.", Target(Kind.NOTHING)),
        ("service.consul.", Target(Kind.NOTHING)),
        ("a.node.dc1.more.consul.", Target(Kind.NOTHING)),
        ("_web._tcp.consul.", Target(Kind.NOTHING)),
        ("myconsul.", Target(Kind.FOREIGN)),
        ("", Target(Kind.FOREIGN)),
    ],
)
def test_a_dns_name_is_parsed_into_its_target(name: str, target: Target) -> None:
    assert read_name(name, ["consul."], is_srv=False) == target


@pytest.mark.parametrize(("name", "datacenter"), [("_web._tcp.", ""), ("_web._tcp.dc2.", "dc2")])
def test_an_srv_name_needs_no_service_label(name: str, datacenter: str) -> None:
    found = read_name(f"{name}consul.", ["consul."], is_srv=True)

    assert found == Target(Kind.SERVICE, "web", "", datacenter)


# --- answers


def test_node_metadata_is_returned_as_additional_records() -> None:
    node = {"Address": "10.0.0.1", "Meta": {"os": "linux", "rfc1035-owner": "ops"}}

    answer = node_answer(CONFIG, "n.node.consul.", "A", node, {})

    assert answer.records == [Record("n.node.consul.", "A", 0, ("10.0.0.1",))]
    assert [record.data for record in answer.additional] == [("os=linux",), ("ops",)]


def test_two_instances_at_one_address_are_one_address_but_two_services() -> None:
    twins = [instance("n", "10.0.0.1", Port=1), instance("n", "10.0.0.1", Port=2)]

    by_address = service_answer(CONFIG, "s.", "A", 0, twins, {})
    by_service = service_answer(CONFIG, "s.", "SRV", 0, twins, {})

    assert len(by_address.records) == 1
    assert [record.data[2] for record in by_service.records] == [1, 2]


def test_a_service_address_takes_precedence_over_the_node_address() -> None:
    found = instance("n", "10.0.0.1", Address="10.9.9.9")
    found["Node"]["Meta"] = {"os": "linux"}

    answer = service_answer(CONFIG, "s.", "SRV", 0, [found], {})

    assert answer.records[0].data == (1, 5, 80, "0a090909.addr.dc1.consul.")
    assert answer.additional == [
        Record("0a090909.addr.dc1.consul.", "A", 0, ("10.9.9.9",)),
        Record("n.node.dc1.consul.", "TXT", 0, ("os=linux",)),
    ]


def test_an_out_of_range_port_wraps_to_16_bits_as_in_go() -> None:
    odd = [instance("n", "10.0.0.1", Port=port) for port in (65_536 + 80, -1)]

    answer = service_answer(CONFIG, "s.", "SRV", 0, odd, {})
    assert [record.data[2] for record in answer.records] == [80, 65_535]


def test_an_instance_with_a_warning_gets_less_of_the_load() -> None:
    worse = instance("n", "10.0.0.1") | {"Checks": [{"Status": "warning"}]}

    assert service_answer(CONFIG, "s.", "SRV", 0, [worse], {}).records[0].data[1] == 2
    assert is_healthy(worse, only_passing=False)
    assert not is_healthy(worse, only_passing=True)


def test_a_host_name_address_is_resolved_with_the_known_records() -> None:
    known = {"db.example.com.": [Record("db.example.com.", "A", 900, ("10.5.5.5",))]}
    external = instance("n", "10.0.0.1", Address="db.example.com")

    answer = service_answer(CONFIG, "s.", "A", 7, [external], known)

    assert [(each.type, each.ttl) for each in answer.records] == [("CNAME", 7), ("A", 7)]


def test_an_answer_has_one_cname_and_only_if_there_is_no_address() -> None:
    names = [instance("n", f"{name}.example.com") for name in ("a", "b")]
    mixed = [*names, instance("n", "10.0.0.1"), instance("n", "10.0.0.2")]

    def told(kind: str, found: list[dict[str, Any]], limit: int = 0) -> list[str]:
        config = DnsConfig(a_record_limit=limit)
        return [each.data[0] for each in service_answer(config, "s.", kind, 0, found, {}).records]

    assert told("A", names) == ["a.example.com."]
    assert told("A", mixed) == ["10.0.0.1", "10.0.0.2"]
    assert told("A", mixed, limit=1) == ["10.0.0.1"]
    assert told("AAAA", mixed) == ["a.example.com."]


def test_an_instance_without_checks_in_another_datacenter_has_its_weight() -> None:
    far = instance("n", "10.0.0.1") | {"Checks": None}

    assert service_answer(CONFIG, "s.", "SRV", 0, [far], {}).records[0].data[1] == 5


def test_an_addr_name_resolves_only_for_the_matching_query_type() -> None:
    lasting = DnsConfig(node_ttl=12)
    assert address_answer(lasting, "x.", "A", "10.0.0.1").records[0].ttl == 12
    assert not address_answer(CONFIG, "x.", "AAAA", "10.0.0.1").records
    assert address_answer(CONFIG, "x.", "AAAA", "10.0.0.1").additional


# --- configuration


def test_the_longest_matching_pattern_sets_the_ttl() -> None:
    config = read_dns_config("consul", {"service_ttl": {"*": "5s", "we*": "9s", "web": "1m"}})

    assert [config.ttl_of(name) for name in ("web", "weather", "db")] == [60, 9, 5]


@pytest.mark.parametrize(
    "given", [{"nod_ttl": "1s"}, {"node_ttl": "1"}, {"only_passing": "yes"}, {"soa": [1]}]
)
def test_the_error_names_an_invalid_dns_setting(given: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(given))):
        read_dns_config("consul.", given)


# --- bytes


def written(answer: Answer, *, edns: int | None = None, is_tcp: bool = False) -> Any:
    """Return an answer as another library reads it from the bytes."""
    asked = dns.message.make_query("s.service.consul.", "SRV", use_edns=edns is not None)
    if edns is not None:
        asked.use_edns(payload=edns)
    question = read_question(asked.to_wire())
    assert question is not None
    data = write_answer(question, answer, CONFIG, recurses=False, is_tcp=is_tcp)
    if not is_tcp:
        assert len(data) <= max(512, edns or 0)
    return dns.message.from_wire(data)


MANY = Answer(
    records=[
        Record("s.service.consul.", "SRV", 0, (1, 1, port, f"node-{port}.node.dc1.consul."))
        for port in range(100)
    ],
    additional=[
        Record(f"node-{port}.node.dc1.consul.", "A", 0, (f"10.0.0.{port}",)) for port in range(100)
    ],
)


@pytest.mark.parametrize(("edns", "least", "most"), [(None, 3, 3), (1232, 10, 30)])
def test_an_answer_is_truncated_to_the_clients_size_limit(
    edns: int | None, least: int, most: int
) -> None:
    message = written(MANY, edns=edns)

    told = [record for rrset in message.answer for record in rrset]
    addresses = {rrset.name for rrset in message.additional}
    assert least <= len(told) <= most
    assert addresses == {record.target for record in told}


def test_a_cname_chain_is_followed_to_its_address() -> None:
    chain = [Record(f"{n}.", "CNAME", 0, (f"{n + 1}.",)) for n in range(5)]

    message = written(Answer(records=[*chain, Record("5.", "A", 0, ("10.0.0.1",))]))

    assert len(message.answer) == 6


def test_a_tcp_response_is_not_truncated() -> None:
    message = written(MANY, is_tcp=True)

    assert sum(map(len, message.answer)) == len(message.additional) == 100


def test_a_recursor_failure_response_keeps_edns() -> None:
    question = read_question(dns.message.make_query("a.example.", "A", use_edns=0).to_wire())
    assert question is not None
    failed = Answer(code="SERVFAIL", is_ours=False)

    told = write_answer(question, failed, CONFIG, recurses=True, is_tcp=False)

    assert dns.message.from_wire(told).edns == 0


def test_a_name_too_long_for_dns_is_omitted() -> None:
    answer = Answer(
        records=[Record("s.service.consul.", "SRV", 0, (1, 1, 1, f"{'x' * 64}.consul."))]
    )

    assert written(answer).answer == []


PADDING = dns.edns.GenericOption(dns.edns.OptionType.PADDING, bytes(5000))
TOO_LONG = dns.message.make_query("a.consul.", "A", options=[PADDING]).to_wire(max_size=6000)


@pytest.mark.parametrize("data", [b"", b"\0" * 12, b"garbage" * 9, b"\xff" * 512, TOO_LONG])
def test_garbage_is_not_parsed_as_a_query(data: bytes) -> None:
    assert read_question(data) is None


def test_a_dns_response_is_not_treated_as_a_query() -> None:
    answer = dns.message.make_response(dns.message.make_query("a.consul.", dns.rdatatype.A))

    assert read_question(answer.to_wire()) is None


ASKED = dns.message.make_query("a.consul.", dns.rdatatype.A, id=9).to_wire()


@pytest.mark.parametrize(
    ("data", "answer"),
    [
        (ASKED[:20], "0009 8101 0000 0000 0000 0000"),  # cut: FORMERR
        (b"\0\x09\x01\0" + bytes(8), "0009 8101 0000 0000 0000 0000"),  # no question: FORMERR
        (b"\0\x09\x28" + ASKED[3:], "0009 a804 0000 0000 0000 0000"),  # an update: NOTIMP
        (b"\0\x09\x81" + ASKED[3:], None),  # an answer
        (ASKED[:11], None),
    ],
)
def test_a_message_that_is_not_a_query_is_rejected_as_in_consul(
    data: bytes, answer: str | None
) -> None:
    assert read_question(data) is None
    assert refuse(data) == (None if answer is None else bytes.fromhex(answer))


def test_bytes_after_a_question_do_no_harm() -> None:
    assert read_question(ASKED + b"zz") is not None


@pytest.mark.parametrize("label", [b"\xff" * 63, b"a\xff", b"..."])
def test_a_name_of_any_bytes_comes_back_as_it_was_sent(label: bytes) -> None:
    asked = dns.message.make_query(dns.name.Name([label, b"consul", b""]), "A")
    question = read_question(asked.to_wire())
    assert question is not None
    told = write_answer(question, Answer(), CONFIG, recurses=False, is_tcp=False)

    assert dns.message.from_wire(told).question == asked.question


@pytest.mark.slow
def test_a_large_service_is_read_once_and_only_a_datagrams_records_are_built(monkeypatch) -> None:
    built, reads = [], []
    monkeypatch.setattr(
        dns_server,
        "write_answer",
        lambda *args, **more: built.append(len(args[1].records)) or write_answer(*args, **more),
    )
    monkeypatch.setitem(READS, "health.service", lambda *a: reads.append(a) or health.service(*a))
    coordinate = {"Vec": [0.1] * 8, "Error": 1.0, "Adjustment": 0.0, "Height": 0.1}
    with server(dns_config={"enable_truncate": True}) as consul:
        host, port = consul.agent.dns_address
        for number in range(100):
            node = {"Node": f"n{number}", "Address": f"10.0.0.{number}"}
            ask(consul, "PUT", "/v1/catalog/register", node | {"Service": {"Service": "web"}})
        ask(consul, "POST", "/v1/query", {"Name": "web", "Service": {"Service": "web"}})
        for number, (name, kind) in enumerate(product(["service", "query"], ["A", "SRV"])):
            ask(consul, "PUT", "/v1/coordinate/update", {"Node": f"n{number}", "Coord": coordinate})
            ask(consul, "PUT", "/v1/kv/unrelated", number)
            question = dns.message.make_query(f"web.{name}.consul.", kind, payload=1232)
            short = dns.query.udp(question, host, port=port, timeout=60)
            whole = dns.query.tcp(question, host, port=port, timeout=60)

            assert short.flags & dns.flags.TC
            assert len(short.answer[0]) < built[-2] < len(whole.answer[0]) == 100

    assert len(reads) == 1


# --- connections


def test_a_tcp_query_is_served_despite_silent_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns_server, "_CONNECTIONS_MAX", 2)
    with server() as consul, ExitStack() as stack:
        place = consul.agent.dns_address
        for _ in range(4):
            stack.enter_context(socket.create_connection(place))

        question = dns.message.make_query("consul.service.consul.", "A")
        told = dns.query.tcp(question, place[0], port=place[1], timeout=5)

    assert told.answer


@pytest.mark.parametrize(("duration", "ttl"), [("-5s", 0), ("2000000h", 2**32 - 1)])
def test_an_out_of_range_ttl_is_clamped(duration: str, ttl: int) -> None:
    config = read_dns_config("consul", {"node_ttl": duration})
    answer = address_answer(config, "x.", "A", "10.0.0.1")
    question = read_question(dns.message.make_query("x.", "A").to_wire())
    assert question is not None

    data = write_answer(question, answer, config, recurses=False, is_tcp=False)

    assert int.from_bytes(data[-10:-6]) == ttl  # followed by the data length and the address


def test_an_out_of_range_soa_timer_is_clamped() -> None:
    record = Record("consul.", "SOA", 0, ("ns.consul.", "hostmaster.consul.", 1, 2**32, 1, 1, 0))

    assert written(Answer(records=(record,))).answer[0][0].refresh == 2**32 - 1


@pytest.mark.parametrize("allow_stale", [True, False])
def test_dns_reads_with_its_own_token(*, allow_stale: bool) -> None:
    root, own = str(UUID(int=1)), str(UUID(int=2))
    tokens = {"initial_management": root, "default": root, "dns": own}
    access = {"acl_enabled": True, "acl_default_policy": "deny", "acl_tokens": tokens}
    rules = 'node_prefix "" { policy = "read" } service "public" { policy = "read" }'
    with server(dns_config={"allow_stale": allow_stale}, **access) as consul:
        ask(consul, "PUT", "/v1/acl/policy", {"Name": "dns", "Rules": rules})
        ask(consul, "PUT", "/v1/acl/token", {"SecretID": own, "Policies": [{"Name": "dns"}]})
        for name in "public", "payroll":
            node = {"Node": "n", "Address": "10.0.0.1", "Service": {"Service": name}}
            ask(consul, "PUT", "/v1/catalog/register", node)
            ask(consul, "POST", "/v1/query", {"Name": name, "Service": {"Service": name}})
        host, port = consul.agent.dns_address
        for name, kind in product(["public", "payroll"], ["service", "query"]):
            question = dns.message.make_query(f"{name}.{kind}.consul.", "A")
            told = dns.query.udp(question, host, port=port, timeout=60)
            assert bool(told.answer) == (name == "public")

        ask(consul, "PUT", "/v1/agent/token/dns", {"Token": root})
        question = dns.message.make_query("payroll.service.consul.", "A")
        assert dns.query.udp(question, host, port=port, timeout=60).answer


def test_a_silent_recursor_cannot_use_up_the_descriptors(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        recursors = recursion.Recursion([f"127.0.0.1:{silent.getsockname()[1]}"], 60)
        for _ in range(2):
            question = dns.message.make_query("a.test.", "A")
            tasks = [asyncio.create_task(recursors.ask(question)) for _ in range(5)]
            await asyncio.sleep(0)
            assert [task.done() for task in tasks] == [False, False, True, True, True]
            await asyncio.sleep(0.01)
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    monkeypatch.setattr(recursion, "files_max", lambda: 16)
    with socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 0))
        asyncio.run(main())
