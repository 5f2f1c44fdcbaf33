"""Requests every route with every kind of token, on either Shoal's or HashiCorp's Consul."""

from __future__ import annotations

import json
from collections.abc import Iterable
from http.client import HTTPConnection
from typing import Any, Final

from attrs import define, field

MASTER: Final = "11111111-1111-1111-1111-111111111111"

#: Resources whose rights have no label, and those whose rights have one.
PLAIN: Final = ("acl", "keyring", "operator")
LABELLED: Final = ("agent", "event", "key", "node", "query", "service", "session")

#: The rules of each token. Those that find services need a right to their nodes as well.
RULES: Final = (
    {f"{name}:{level}": f'{name} = "{level}"' for name in PLAIN for level in ("read", "write")}
    | {
        f"{name}:{level}": f'{name}_prefix "" {{ policy = "{level}" }}'
        for name in LABELLED
        for level in ("read", "write")
    }
    | {"catalog": "\n".join(f'{name}_prefix "" {{ policy = "read" }}' for name in LABELLED[3::2])}
    | {"others": "\n".join(f'{name} "other" {{ policy = "write" }}' for name in LABELLED)}
)

#: What rows name in braces: how it is made, and which field of the answer is its id.
_MADE: Final[dict[str, tuple[str, str, Any, str]]] = {
    "session": ("PUT", "/v1/session/create", {}, "ID"),
    "query": ("POST", "/v1/query", {"Name": "spare", "Service": {"Service": "web"}}, "ID"),
    "policy": ("PUT", "/v1/acl/policy", {"Name": "spare"}, "ID"),
    "role": ("PUT", "/v1/acl/role", {"Name": "spare"}, "ID"),
    "token": ("PUT", "/v1/acl/token", {}, "AccessorID"),
    "old": ("PUT", "/v1/acl/create", {"Name": "old"}, "ID"),
    "service": ("PUT", "/v1/agent/service/register", {"Name": "spare", "Check": {"TTL": "1h"}}, ""),
    "node": ("PUT", "/v1/catalog/register", {"Node": "spare", "Address": "127.0.0.9"}, ""),
}

#: Restricted data that a response may reveal, besides the node's name.
_KNOWN: Final = {
    "a service": "web",
    "the servers' service": "consul",
    "the node's check": "serfHealth",
    "a service's check": "service:web",
    "a key": "key",
    "a value": "dmFsdWU=",
    "an event": "event",
    "a secret": MASTER,
}

#: An auth method; nobody has the private key.
_PUBLIC_KEY: Final = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEYsxTuOE3A5ddRi2BT/GSOFJKlWcL
RsmrGN3NVsJpCyNhWTVgD+29iTpGKAQbXoFL8xs0DKAzlHgsIOvMfzrBxw==
-----END PUBLIC KEY-----
"""
_METHOD: Final = {
    "Name": "trusted",
    "Type": "jwt",
    "Config": {"JWTValidationPubKeys": [_PUBLIC_KEY], "JWTSupportedAlgs": ["ES256"]},
}

_DENIALS: Final = ("denied", "ACL not found", "ACL support disabled")


@define
class Consul:
    """A Consul agent with ACLs enabled and a default policy of deny.

    Attributes:

        host: The agent's HTTP host.
        port: The agent's HTTP port.
        node: The agent's node name.
        tokens: The name of each token in the table -> the token's secret.
    """

    host: str
    port: int
    node: str
    tokens: dict[str, str | None] = field(factory=dict)
    _made: dict[str, str] = field(factory=dict)
    _number: int = 0
    _connection: HTTPConnection | None = None

    def ask(self, method: str, path: str, body: Any, token: str | None) -> tuple[int, str]:
        """Send a request, and return the response's status and body."""
        if self._connection is None:
            self._connection = HTTPConnection(self.host, self.port, timeout=60)
        data = body if body is None or isinstance(body, str) else json.dumps(body)
        headers = {} if token is None else {"X-Consul-Token": token}
        self._connection.request(method, path, data, headers)
        answer = self._connection.getresponse()
        if path.startswith("/v1/agent/monitor") and answer.status == 200:
            answer.close()
            self.close()
            return 200, "a log without end"
        return answer.status, answer.read().decode(errors="replace").strip()

    def close(self) -> None:
        """Close the connection; the next request opens another."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def manage(self, method: str, path: str, body: Any = None) -> Any:
        """Send a request with the management token, and return the parsed response."""
        status, text = self.ask(method, path, body, MASTER)
        assert status == 200, (method, path, status, text)
        return json.loads(text or "null")

    def prepare(self) -> None:
        """Create the tokens and the objects that the requests access."""
        coordinate = {"Vec": [0] * 8, "Error": 1, "Adjustment": 0, "Height": 0}
        self.manage("PUT", "/v1/coordinate/update", {"Node": self.node, "Coord": coordinate})
        for name, rules in RULES.items():
            fields = {"Name": name.replace(":", "-"), "Rules": rules}
            policy = self.manage("PUT", "/v1/acl/policy", fields)
            token = {"Policies": [{"ID": policy["ID"]}]}
            self.tokens[name] = self.manage("PUT", "/v1/acl/token", token)["SecretID"]
        gone = self.manage("PUT", "/v1/acl/token", {"Policies": [{"Name": "global-management"}]})
        self.manage("DELETE", f"/v1/acl/token/{gone['AccessorID']}")
        self.tokens |= {"none": None, "unknown": "22222222-2222-2222-2222-222222222222"}
        self.tokens |= {"deleted": gone["SecretID"], "administrator": MASTER}
        self.manage("PUT", "/v1/kv/key", "value")
        self.manage("PUT", "/v1/acl/role", {"Name": "reader"})
        self.ask("PUT", "/v1/acl/auth-method", _METHOD, MASTER)  # Consul 1.7 doesn't know its type
        rule = {"AuthMethod": "trusted", "BindType": "role", "BindName": "reader"}
        self.ask("PUT", "/v1/acl/binding-rule", rule, MASTER)
        self.manage(
            "PUT",
            "/v1/agent/service/register",
            {"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}},
        )
        self.manage("PUT", "/v1/event/fire/event")

    def answers(self, row: str, *without: str) -> dict[str, frozenset[str]]:
        """Return the data visible to each token that gets neither an error nor an empty result."""
        found = {
            name: self._learned(row, secret)
            for name, secret in self.tokens.items()
            if name not in without
        }
        return {name: learned for name, learned in found.items() if learned is not None}

    def _learned(self, row: str, secret: str | None) -> frozenset[str] | None:
        """Return the well-known names in the response to a token, or None if it reveals nothing."""
        asked, _, needed = row.partition(" # ")
        for name in needed.split():
            self._make(name)
        for name in _MADE:
            if f"{{{name}}}" in asked:
                asked = asked.replace(f"{{{name}}}", self._make(name))
        self._number += 1
        asked = asked.replace("{self}", self.node).replace("{new}", f"new{self._number}")
        method, path, *body = asked.split(" ", 2)
        status, text = self.ask(method, path, body[0] if body else None, secret)
        if status in {401, 404} or any(denial in text for denial in _DENIALS):
            return None
        if status == 200 and method != "GET":
            self._made.clear()  # something of it may be gone now
        reads = method == "GET" or '"Verb": "get' in asked
        if reads and (status == 500 or not _tells(text)):
            return None
        known = {"node": self.node, **_KNOWN}
        return frozenset(what for what, name in known.items() if f'"{name}"' in text)

    def _make(self, name: str) -> str:
        """Return the ID of a test object, creating the object if necessary."""
        if name not in self._made:
            method, path, body, id_ = _MADE[name]
            self._number += 1
            own = f"spare{self._number}"
            body = {key: own if value == "spare" else value for key, value in body.items()}
            made = self.manage(method, path, body)
            self._made[name] = made[id_] if id_ else own
        return self._made[name]


def _tells(text: str) -> bool:
    """Return whether the response to a read contains any data."""
    try:
        value = json.loads(text)
    except ValueError:
        return bool(text)
    if isinstance(value, dict):
        # These fields hold all that was asked for, where they are.
        value = next((value[name] for name in ("Results", "Nodes", "Node") if name in value), value)
    return bool(value)


#: What it is called if all tokens are answered, and these requests, too.
_ALL: Final = {"unknown": "everybody", "none": "anybody"}


def told(names: Iterable[str]) -> str:
    """Describe a set of permitted tokens in the table's notation."""
    names = [*names]
    if {*RULES, "administrator"} <= {*names}:
        return next((who for token, who in _ALL.items() if token in names), "any token")
    parts = []
    for resource in (*PLAIN, *LABELLED):
        reads, writes = (f"{resource}:{level}" in names for level in ("read", "write"))
        if reads or writes:
            parts.append(
                resource if reads and writes else f"{resource}:{'read' if reads else 'write'}"
            )
    if "catalog" in names and not {"node:read", "service:read"} & {*names}:
        parts.append("node and service")
    parts += [name for name in ("others", "none", "unknown", "deleted") if name in names]
    return ", ".join(parts) or ("administrator" if "administrator" in names else "nobody")
