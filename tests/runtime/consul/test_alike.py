"""`shoal consul` and a real Consul return the same responses to the same requests.

The requests are random but seeded. The comparison ignores error texts and some fields that differ
between Consul versions.
"""

from __future__ import annotations

import json
import re
import subprocess
from base64 import b64encode
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import urlsplit

import pytest

from shoal.consul.testing import server
from tests.interop.agents import until
from tests.support.consul.upstream import CONSUL, Original, ask, without_consul

pytestmark = [pytest.mark.interop, pytest.mark.slow, without_consul]

MASTER = "11111111-2222-3333-4444-555555555555"

_ID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")

#: Fields that later versions added, or that go with ports, hashes and times.
_LEFT_OUT = {"Mode", "SocketPath", "ServiceSocketPath", "NotModified", "Backend", "Hash"}
_LEFT_OUT |= {"CreateTime", "ExposedPort", "Definition"}


class Side:
    """One of the two.

    Attributes:
        url: Where it is.
        known: What its answers said, by the names that requests have for it.
    """

    def __init__(self, url: str) -> None:
        self.url = url
        self.known: dict[str, str] = {}
        self._ids: dict[str, str] = {}

    def ask(self, method: str, path: str, body: str | None, token: str) -> tuple[int, Any]:
        connection = HTTPConnection(urlsplit(self.url).netloc, timeout=60)
        headers = {"X-Consul-Token": self._filled(token)} if token else {}
        data = None if body is None else self._filled(body).encode()
        connection.request(method, self._filled(path), data, headers)
        answer = connection.getresponse()
        text = answer.read().decode()
        connection.close()
        return answer.status, json.loads(text) if answer.status == 200 and text else None

    def _filled(self, text: str) -> str:
        return re.sub(r"<(\w+)>", lambda hole: self.known[hole[1]], text)

    def masked(self, value: Any) -> Any:
        """Return an answer with ids by the order in which they were first seen."""
        if isinstance(value, dict):
            return {
                self.masked(name): self.masked(each)
                for name, each in value.items()
                if name not in _LEFT_OUT and (name != "Port" or each)
            }
        if isinstance(value, list):
            return [self.masked(each) for each in value]
        if isinstance(value, str):
            return _ID.sub(lambda id_: self._ids.setdefault(id_[0], f"#{len(self._ids)}"), value)
        return value


class Twins:
    """A real Consul and ours, that are asked the same."""

    def __init__(self, theirs: str, ours: str) -> None:
        self.sides = Side(theirs), Side(ours)
        self._indexes: list[tuple[int, int]] = []
        # The index of each before all that is compared.
        self._begin = []
        for side in self.sides:
            side.ask("PUT", "/v1/kv/begin", "", "")
            self._begin.append(side.ask("GET", "/v1/kv/begin", None, "")[1][0]["ModifyIndex"])

    def ask(
        self, method: str, path: str, body: Any = None, *, token: str = "", name: str = ""
    ) -> None:
        """Ask both, and compare.

        Args:
            method: Of HTTP.
            path: With names in angle brackets for what earlier answers said.
            body: Text, or what JSON says.
            token: By whose rights.
            name: What later requests call the id, or the secret, that is answered.
        """
        text = body if isinstance(body, str | None) else json.dumps(body)
        answers = [side.ask(method, path, text, token) for side in self.sides]
        if name:
            for side, (_, answer) in zip(self.sides, answers, strict=True):
                side.known[name] = answer.get("SecretID") or answer["ID"]
        (status, _), (our_status, _) = answers
        asked = f"{method} {path} {text} by {token or 'nobody'}"
        assert our_status == status, f"{asked}: {answers}"
        pairs = zip(self.sides, answers, strict=True)
        theirs, ours = (side.masked(answer) for side, (_, answer) in pairs)
        self._compare(theirs, ours, asked, has_indexes=path != "/v1/txn")

    def _compare(self, theirs: Any, ours: Any, where: str, *, has_indexes: bool) -> None:
        """Compare two answers; indexes by their order only.

        What a transaction wrote has other indexes in old versions if it changed nothing.
        """
        if isinstance(theirs, dict) and isinstance(ours, dict):
            assert theirs.keys() == ours.keys(), where
            for name, each in theirs.items():
                place = f"{where}: {name}"
                if name not in {"CreateIndex", "ModifyIndex"}:
                    self._compare(each, ours[name], place, has_indexes=has_indexes)
                elif has_indexes:
                    self._compare_indexes(each, ours[name], place)
        elif isinstance(theirs, list) and isinstance(ours, list):
            assert len(theirs) == len(ours), f"{where}: {theirs} and {ours}"
            both = sorted(theirs, key=_order), sorted(ours, key=_order)
            for one, other in zip(*both, strict=True):
                self._compare(one, other, where, has_indexes=has_indexes)
        else:
            assert ours == theirs, where

    def _compare_indexes(self, theirs: int, ours: int, where: str) -> None:
        is_old = [index <= begin for index, begin in zip((theirs, ours), self._begin, strict=True)]
        if any(is_old):
            assert all(is_old), f"{where}: {theirs} and {ours}, since {self._begin}"
            return
        for their_other, our_other in self._indexes:
            is_alike = (theirs < their_other, theirs > their_other) == (
                ours < our_other,
                ours > our_other,
            )
            assert is_alike, f"{where}: {theirs} and {ours}, but {their_other} and {our_other}"
        self._indexes.append((theirs, ours))


def _order(value: Any) -> str:
    """Return by what the elements of a list are sorted, which have no order of their own."""
    return re.sub(r'"\w+Index": \d+', "", json.dumps(value, sort_keys=True))


@pytest.fixture(scope="module")
def twins(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Twins]:
    """Start both servers, denying all requests that have no token."""
    yield from _twins(tmp_path_factory.mktemp("original"))


def _twins(directory: Path) -> Iterator[Twins]:
    tokens = f'tokens {{ master = "{MASTER}" agent = "{MASTER}" default = "{MASTER}" }}'
    them = Original(
        directory,
        "-server",
        "-bootstrap-expect=1",
        "-hcl=performance { raft_multiplier = 1 } connect { enabled = false }",
        f'-hcl=acl {{ enabled = true default_policy = "deny" {tokens} }}',
    )
    given = dict.fromkeys(("master", "agent", "default"), MASTER)
    with server(
        node_name="them", acl_enabled=True, acl_default_policy="deny", acl_tokens=given
    ) as ours:
        try:
            until(lambda: _is_ready(them.url))
            yield Twins(them.url, ours.url)
        finally:
            them.kill()


def _is_ready(url: str) -> bool:
    """Return whether a server is the leader and has fully registered its node."""
    try:
        (node,) = ask(f"{url}/v1/catalog/nodes")
    except (OSError, ValueError):
        return False
    return bool(node["TaggedAddresses"])


def test_keys_locks_and_transactions(twins: Twins) -> None:
    rng = Random(1)
    names = ("a", "a/b", "a/c", "b")
    for session, behavior in (("s", "release"), ("t", "delete")):
        body = {"LockDelay": "0s", "Behavior": behavior}
        twins.ask("PUT", "/v1/session/create", body, name=session)
    verbs = ["set", "cas", "lock", "unlock", "get", "get-tree", "check-session", "delete"]
    verbs += ["check-not-exists", "delete-tree", "delete-cas"]

    for _ in range(120):
        key, session = rng.choice(names), rng.choice(("<s>", "<t>"))
        value, flags = rng.choice("xyz"), rng.randrange(3)
        options = ("", f"?flags={flags}", "?cas=0", f"?acquire={session}", f"?release={session}")
        step = {"Key": key, "Value": b64encode(value.encode()).decode(), "Session": session}
        steps = [{"KV": step | {"Verb": rng.choice(verbs)}} for _ in range(rng.randint(1, 3))]
        match rng.randrange(6):
            case 0 | 1:
                twins.ask("PUT", f"/v1/kv/{key}{rng.choice(options)}", value)
            case 2:
                twins.ask("DELETE", f"/v1/kv/{key}{rng.choice(('', '?cas=0', '?recurse'))}")
            case 3 | 4:
                twins.ask("PUT", "/v1/txn", steps)
            case 5:
                twins.ask("GET", f"/v1/kv/{key}{rng.choice(('', '?keys&separator=/'))}")
        twins.ask("GET", "/v1/kv/?recurse")


def test_the_catalog(twins: Twins) -> None:
    rng = Random(2)
    nodes, ids, names = ("n1", "n2"), ("i1", "i2", "i3"), ("u", "v")
    reads = ["/v1/catalog/nodes", "/v1/health/state/any", "/v1/catalog/service/u?tag=t"]
    reads += ["/v1/health/service/u", "/v1/health/service/v?passing", "/v1/health/node/n1"]
    reads += ["/v1/catalog/node/n1", "/v1/catalog/services", '/v1/catalog/nodes?filter=Meta.r=="a"']

    for _ in range(100):
        body: dict[str, Any] = {"Node": rng.choice(nodes)}
        if rng.random() < 0.3:
            body |= rng.choice(({}, {"ServiceID": rng.choice(ids)}, {"CheckID": "c1"}))
            twins.ask("PUT", "/v1/catalog/deregister", body | {"Address": ""})
        else:
            weights = rng.choice((None, {"Passing": rng.randrange(3)}, {"Passing": 70_000}))
            service = {"ID": rng.choice(ids), "Service": rng.choice(names), "Weights": weights}
            check = {"Name": rng.choice(("c1", "c2")), "ServiceID": rng.choice(("", *ids))}
            body |= {"Address": rng.choice("xy"), "NodeMeta": {"r": rng.choice("ab")}}
            body |= {"Service": service | {"Tags": rng.choice(([], ["t"]))}}
            body |= {"Check": check | {"Status": rng.choice(("passing", "critical"))}}
            twins.ask("PUT", "/v1/catalog/register", body)
        twins.ask("GET", rng.choice(reads))


#: Rights of which tokens have one or a few.
RULES = (
    'key_prefix "a" { policy = "write" }',
    'key "a/b" { policy = "deny" }',
    'node "ext" { policy = "read" }',
    'node "ext" { policy = "write" }',
    'node "them" { policy = "write" }',
    'service "web" { policy = "write" }',
    'service_prefix "" { policy = "read" }',
    'session_prefix "" { policy = "read" }',
    'session "them" { policy = "write" }',
    'query_prefix "" { policy = "read" }',
    'query "q" { policy = "write" }',
    'event_prefix "" { policy = "read" }',
    'agent_prefix "" { policy = "read" }',
    'operator = "read"',
    'acl = "read"',
)

_NODE = {"Node": "ext", "Address": "x"}
_DB = {"ID": "db", "Service": "db"}
_CHECK = {"Name": "c", "Status": "passing"}


def _txn(kind: str, verb: str, **what: Any) -> tuple[str, str, Any]:
    return "PUT", "/v1/txn", [{kind: {"Verb": verb} | what}]


#: What each of them asks for.
REQUESTS: tuple[tuple[str, str, Any], ...] = (
    ("GET", "/v1/kv/a", None),
    ("GET", "/v1/kv/a/b", None),
    ("GET", "/v1/kv/?recurse", None),
    ("GET", "/v1/kv/?keys", None),
    ("PUT", "/v1/kv/a", "v"),
    ("PUT", "/v1/kv/z", "v"),
    ("DELETE", "/v1/kv/a/?recurse", None),
    _txn("KV", "get", Key="a"),
    _txn("KV", "set", Key="a"),
    _txn("Service", "get", Node="ext", Service=_DB),
    _txn("Service", "set", Node="ext", Service=_DB),
    _txn("Service", "delete", Node="ext", Service={"ID": "none", "Service": "web"}),
    _txn("Check", "set", Check=_CHECK | {"Node": "ext", "ServiceName": "web"}),
    ("GET", "/v1/session/list", None),
    ("GET", "/v1/session/info/<s>", None),
    ("PUT", "/v1/session/renew/<s>", None),
    ("GET", "/v1/catalog/nodes", None),
    ("GET", "/v1/catalog/node/ext", None),
    ("GET", "/v1/catalog/service/web", None),
    ("GET", "/v1/health/service/db", None),
    ("GET", "/v1/health/state/any", None),
    ("PUT", "/v1/catalog/register", _NODE | {"Service": {"Service": "web"}}),
    ("PUT", "/v1/catalog/register", _NODE | {"Service": {"Service": "consul"}}),
    ("PUT", "/v1/catalog/register", _NODE | {"Service": _DB | {"Service": "web"}}),
    ("PUT", "/v1/catalog/register", _NODE | {"Service": _DB}),
    ("PUT", "/v1/catalog/register", _NODE | {"Check": _CHECK}),
    ("PUT", "/v1/catalog/deregister", {"Node": "none"}),
    ("PUT", "/v1/agent/check/register", {"ID": "own", "Name": "c", "TTL": "1h"}),
    ("PUT", "/v1/agent/check/deregister/none", None),
    ("PUT", "/v1/agent/service/maintenance/db?enable=false", None),
    ("GET", "/v1/agent/checks", None),
    ("GET", "/v1/query", None),
    ("GET", "/v1/query/<q>", None),
    ("GET", "/v1/query/<unnamed>", None),
    ("GET", "/v1/query/q/explain", None),
    ("GET", "/v1/query/q/execute", None),
    ("PUT", "/v1/query/<q>", {"Name": "q", "Service": {"Service": "db"}}),
    ("GET", "/v1/operator/autopilot/configuration", None),
    ("GET", "/v1/acl/list", None),
    ("GET", "/v1/acl/policy/<policy>", None),
    ("PUT", "/v1/acl/token", {}),
)


def test_the_hashicorp_consul_command_saves_and_restores_shoal_snapshots(
    twins: Twins, tmp_path: Path
) -> None:
    assert CONSUL is not None
    ours = twins.sides[1].url
    for verb in ("save", "restore"):
        options = [f"-http-addr={ours}", f"-token={MASTER}", f"{tmp_path}/snapshot"]
        subprocess.run([CONSUL, "snapshot", verb, *options], check=True, capture_output=True)


def test_tokens_with_limited_permissions(twins: Twins) -> None:
    rng = Random(3)
    twins.ask("DELETE", "/v1/kv/?recurse")
    for node in ("n1", "n2"):
        twins.ask("PUT", "/v1/catalog/deregister", {"Node": node})
    for key in ("a", "a/b", "b"):
        twins.ask("PUT", f"/v1/kv/{key}", "v")
    for service in ("web", "db"):
        body = _NODE | {"Service": {"Service": service}, "Check": _CHECK}
        twins.ask("PUT", "/v1/catalog/register", body)
        twins.ask("PUT", "/v1/agent/service/register", {"Name": service})
    twins.ask("PUT", "/v1/agent/check/register", {"ID": "own", "Name": "c", "TTL": "1h"})
    twins.ask("PUT", "/v1/session/create", {"LockDelay": "0s"}, name="s")
    query = {"Service": {"Service": "db"}}
    twins.ask("POST", "/v1/query", query | {"Name": "q", "Token": MASTER}, name="q")
    twins.ask("POST", "/v1/query", {"Session": "<s>"} | query, name="unnamed")

    for number in range(8):
        rules = "\n".join(rng.sample(RULES, rng.randrange(4)))
        policy = {"Name": f"p{number}", "Rules": rules}
        twins.ask("PUT", "/v1/acl/policy", policy, name="policy")
        links = {"Policies": [{"Name": f"p{number}"}]}
        twins.ask("PUT", "/v1/acl/token", links, name="token")
        for method, path, what in REQUESTS:
            twins.ask(method, path, what, token="<token>")
