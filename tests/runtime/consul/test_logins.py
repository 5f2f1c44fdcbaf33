"""Logins exchange a bearer token that an auth method trusts for a Consul token."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.command.main import run
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.logins.bindings import fill
from shoal.runtime.servers.consul.logins.jwt import identity_of, read_settings, verify
from shoal.runtime.servers.consul.state import auth_methods, tokens
from tests.interop.programs.running import ask as send
from tests.runtime.consul.replica import State
from tests.support.consul.settings import settings
from tests.support.consul.shell import Shell

pytestmark = pytest.mark.real_time

MASTER = "11111111-2222-3333-4444-555555555555"
KEY = rsa.generate_private_key(65537, 2048)
OTHER = rsa.generate_private_key(65537, 2048)


def public(key: Any) -> str:
    return str(
        key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo), "ascii"
    )


def token(key: Any = KEY, algorithm: str = "RS256", name: str = "k1", **changes: Any) -> str:
    """Return a token as Nomad issues it; a change to None leaves a claim out."""
    now = int(time.time())
    claims = {"aud": "consul.io", "iat": now, "nbf": now, "exp": now + 600, "nomad_service": "web"}
    claims = {claim: value for claim, value in (claims | changes).items() if value is not None}
    return jwt.encode(claims, key and jwt.Key.load(key, algorithm), algorithm, {"kid": name})


CONFIG = {
    "BoundAudiences": ["consul.io"],
    "JWTValidationPubKeys": [public(OTHER), public(KEY)],
    "ClaimMappings": {"nomad_service": "nomad_service", "/a/b~1c/1": "deep"},
    "ListClaimMappings": {"groups": "groups"},
}


# --- tokens


def test_any_configured_key_verifies_a_token_and_its_claims_become_attributes() -> None:
    settings = read_settings(CONFIG)

    claims = verify(token(a={"b/c": [0, True]}, groups=["x", 2]), settings.keys, settings)

    known = identity_of(claims, settings)
    assert known.fields == {
        "value": {"nomad_service": "web", "deep": "true"},
        "list": {"groups": ["x", "2"]},
    }
    assert known.variables == {"value.nomad_service": "web", "value.deep": "true"}


@pytest.mark.parametrize(
    "changes",
    [
        {"key": rsa.generate_private_key(65537, 2048)},
        {"key": ec.generate_private_key(ec.SECP256R1()), "algorithm": "ES256"},
        {"key": "a" * 64, "algorithm": "HS256"},
        {"key": None, "algorithm": "none"},
        {"aud": "vault"},
        {"aud": None},
        {"iss": None},
        {"exp": -90},
        {"nbf": 900},
        {"iat": None, "nbf": None, "exp": None},
        {"iat": -300, "nbf": None, "exp": None},
        {"iat": None, "nbf": None, "exp": 900},
    ],
    ids=range(12),
)
def test_a_token_that_breaks_any_rule_is_refused(changes: dict[str, Any]) -> None:
    settings = read_settings(CONFIG | {"BoundIssuer": "nomad"})
    now = int(time.time())
    changes = changes | {claim: now + it for claim, it in changes.items() if type(it) is int}

    assert verify(token(iss="nomad"), settings.keys, settings)
    with pytest.raises(ConsulError, match="Permission denied"):
        verify(token(**{"iss": "nomad", **changes}), settings.keys, settings)


def test_a_key_verifies_only_the_allowed_algorithms_of_its_kind() -> None:
    curve = ec.generate_private_key(ec.SECP256R1())
    keys = {"JWTValidationPubKeys": [public(curve), public(KEY)]}
    settings = read_settings(CONFIG | keys | {"JWTSupportedAlgs": ["ES256", "PS256"]})

    assert verify(token(KEY, "PS256"), settings.keys, settings)
    assert verify(token(curve, "ES256"), settings.keys[::-1], settings)
    with pytest.raises(ConsulError, match="alg value is not allowed"):
        verify(token(KEY, "RS256"), settings.keys, settings)
    with pytest.raises(ConsulError, match="Permission denied"):
        verify("no token", settings.keys, settings)


def test_an_unexpected_audience_is_rejected() -> None:
    settings = read_settings({"JWTValidationPubKeys": [public(KEY)]})

    assert verify(token(aud=None), settings.keys, settings)
    with pytest.raises(ConsulError, match="Permission denied"):
        verify(token(), settings.keys, settings)


@pytest.mark.parametrize(
    ("config", "complaint"),
    [
        ({}, "exactly one of"),
        (CONFIG | {"JWKSURL": "http://127.0.0.1/"}, "exactly one of"),
        ({"JWTValidationPubKeys": ["x"]}, "not a PEM-encoded public key"),
        (CONFIG | {"JWTSupportedAlgs": ["HS256"]}, "Invalid supported algorithm: HS256"),
        (CONFIG | {"Nope": 1}, "unknown field"),
    ],
)
def test_wrong_settings_are_refused(config: dict[str, Any], complaint: str) -> None:
    with pytest.raises(ValueError, match=complaint):
        read_settings(config)


def test_dollars_may_be_escaped() -> None:
    assert fill("$${a}-${ a }", {"a": "B"}) == "${a}-b"


# --- by HTTP


@pytest.fixture(scope="module")
def consul() -> Iterator[Server]:
    tokens = {"master": MASTER}
    with server(acl_enabled=True, acl_default_policy="deny", acl_tokens=tokens) as started:
        yield started


def ask(consul: Server, method: str, path: str, body: Any = None, secret: str = MASTER) -> Any:
    return send(f"{consul.url}/v1{path}", method, body, {"X-Consul-Token": secret})


def refusal(consul: Server, *asked: Any) -> tuple[int, str]:
    with pytest.raises(HTTPError) as refused:
        ask(consul, *asked)
    with refused.value as error:
        return error.code, error.read().decode()


def add(consul: Server, name: str, config: Any, *rules: tuple[str, str, str], **more: Any) -> None:
    method = {"Name": name, "Type": "jwt", "Config": config} | more
    ask(consul, "PUT", "/acl/auth-method", method)
    for selector, kind, bound in rules:
        rule = {"AuthMethod": name, "Selector": selector, "BindType": kind, "BindName": bound}
        ask(consul, "PUT", "/acl/binding-rule", rule)


def log_in(consul: Server, name: str, bearer: str) -> Any:
    shown = {"AuthMethod": name, "BearerToken": bearer, "Meta": {"requested_by": "me"}}
    return ask(consul, "POST", "/acl/login", shown, "")


SERVICE = ('"nomad_service" in value', "service", "${value.nomad_service}")
ROLE = ('"nomad_service" not in value', "role", "nomad-${value.deep}-tasks")


@pytest.mark.slow
def test_a_login_grants_the_permissions_of_matching_rules_until_logout(consul: Server) -> None:
    ask(consul, "PUT", "/acl/role", {"Name": "nomad-default-tasks"})
    add(consul, "nomad", CONFIG, SERVICE, ROLE, MaxTokenTTL="5m")

    of_service = log_in(consul, "nomad", token())
    of_task = log_in(consul, "nomad", token(nomad_service=None, a={"b/c": [0, "Default"]}))

    assert of_service["ServiceIdentities"] == [{"ServiceName": "web"}]
    assert of_service["Description"] == 'token created via login: {"requested_by":"me"}'
    assert (of_service["AuthMethod"], of_service["Local"]) == ("nomad", True)
    assert "ExpirationTime" in of_service
    assert [role["Name"] for role in of_task["Roles"]] == ["nomad-default-tasks"]
    secret = of_service["SecretID"]
    ask(consul, "PUT", "/agent/service/register", {"Name": "web"}, secret)
    assert refusal(consul, "PUT", "/agent/service/register", {"Name": "db"}, secret)[0] == 403
    listed = ask(consul, "GET", "/acl/tokens?authmethod=nomad")
    assert {each["AccessorID"] for each in listed} == {
        of_service["AccessorID"],
        of_task["AccessorID"],
    }
    ask(consul, "POST", "/acl/logout", None, secret)
    assert refusal(consul, "GET", "/acl/token/self", None, secret) == (403, "ACL not found")
    ask(consul, "DELETE", "/acl/auth-method/nomad")
    assert refusal(consul, "GET", "/acl/token/self", None, of_task["SecretID"])[0] == 403
    assert ask(consul, "GET", "/acl/binding-rules") == []


def test_a_client_passes_a_login_on_to_a_server(consul: Server) -> None:
    add(consul, "passed", CONFIG, SERVICE)
    (member,) = ask(consul, "GET", "/agent/members")
    access = {"acl_enabled": True, "acl_tokens": {"agent": MASTER}}
    place = (f"127.0.0.1:{member['Port']}",)
    with server(node_name="c1", server=False, bootstrap_expect=0, join=place, **access) as client:
        made = log_in(client, "passed", token())
        assert made["ServiceIdentities"] == [{"ServiceName": "web"}]
        shown = {"AuthMethod": "passed", "BearerToken": token(aud="x")}
        assert refusal(client, "POST", "/acl/login", shown, "")[0] == 403
        ask(client, "POST", "/acl/logout", None, made["SecretID"])

    assert refusal(consul, "GET", "/acl/token/self", None, made["SecretID"])[0] == 403


def test_a_login_fails_for_an_unknown_identity_or_without_a_matching_rule(consul: Server) -> None:
    add(consul, "strict", CONFIG, ('value.nomad_service == "db"', "service", "db"))

    for name, bearer in (("strict", token()), ("strict", "a.b.c"), ("none", token())):
        shown = {"AuthMethod": name, "BearerToken": bearer}
        assert refusal(consul, "POST", "/acl/login", shown, "")[0] == 403
    assert refusal(consul, "POST", "/acl/logout") == (403, "Permission denied")
    assert refusal(consul, "POST", "/acl/logout", None, "") == (403, "ACL not found")


WRONG: list[tuple[str, dict[str, Any], str]] = [
    ("auth-method", {}, "Invalid Auth Method: no Name is set"),
    ("auth-method", {"Name": "a b"}, "Invalid Auth Method: invalid Name. Only alphanumeric "),
    ("auth-method", {"Name": "a", "Type": "x"}, "Invalid Auth Method: Type should be one of: ["),
    ("auth-method", {"Name": "a", "Type": "kubernetes"}, "Invalid Auth Method: Config.Host is "),
    ("auth-method", {"Name": "m", "Type": "kubernetes"}, "the Type field of an Auth Method is imm"),
    ("binding-rule", {}, "Invalid Binding Rule: no AuthMethod is set"),
    ("binding-rule", {"AuthMethod": "m"}, "Invalid Binding Rule: no BindType is set"),
    ("binding-rule", {"BindType": "x"}, 'Invalid Binding Rule: unknown BindType "x"'),
    ("binding-rule", {"BindType": "service"}, "Invalid Binding Rule: no BindName is set"),
    (
        "binding-rule",
        {"BindType": "service", "BindName": "${nope}"},
        "Invalid Binding Rule: invalid BindName: unknown variable accessed: nope",
    ),
    (
        "binding-rule",
        {"BindType": "role", "BindName": "r", "Selector": "nope == 1"},
        'invalid Binding Rule: Selector is invalid: Selector "nope" is not valid',
    ),
]


@pytest.mark.parametrize(("kind", "body", "complaint"), WRONG)
def test_wrong_methods_and_rules_are_refused_as_by_consul(
    consul: Server, kind: str, body: dict[str, Any], complaint: str
) -> None:
    add(consul, "m", CONFIG)
    if kind == "binding-rule" and body:
        body = {"AuthMethod": "m", **body}

    status, text = refusal(consul, "PUT", f"/acl/{kind}", body)

    assert status == 500
    assert text.startswith(complaint)


def test_contacting_an_issuer_requires_permission(consul: Server) -> None:
    with issuer({}) as (url, asked):
        method = {"Name": "x", "Type": "jwt", "Config": {"JWKSURL": f"{url}/keys"}}
        assert refusal(consul, "PUT", "/acl/auth-method", method, "")[0] == 403

    assert asked == []


@pytest.mark.parametrize(("primary", "is_local"), [("", False), ("dc2", True)])
def test_only_the_primary_datacenter_creates_global_tokens(primary: str, *, is_local: bool) -> None:
    state = State()
    state.write(tokens.establish, settings(Enabled=False, Primary=primary), None)
    method = dict.fromkeys(("Name", "Type", "DisplayName", "Description"), "m")
    state.write(
        auth_methods.put_method,
        method | {"TokenLocality": "global", "MaxTokenTTL": 0, "Config": {}},
    )
    made = {"AccessorID": "a", "SecretID": "s", "Roles": [], "NodeIdentities": []}

    token = state.write(
        auth_methods.log_in, "m", made | {"ServiceIdentities": [{"ServiceName": "web"}]}
    )

    assert token["Local"] == is_local


# --- issuers


@contextmanager
def issuer(answers: dict[str, Any]) -> Iterator[tuple[str, list[str]]]:
    """Serve JSON by paths; yield the address, and the paths that were asked for."""
    asked: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.rfile.read(int(self.headers.get("Content-Length", 0)))
            asked.append(self.path)
            text = json.dumps(answers.get(self.path)).encode()
            self.send_response(200 if self.path in answers else 404)
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        do_POST = do_GET  # noqa: N815

        def log_message(self, *args: Any) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as served:
        thread = threading.Thread(target=served.serve_forever, args=(0.01,))
        thread.start()
        try:
            yield f"http://127.0.0.1:{served.server_port}", asked
        finally:
            served.shutdown()
            thread.join()


def published(key: Any, name: str) -> dict[str, Any]:
    """Return a public key as issuers publish it."""
    told: dict[str, Any] = json.loads(jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key()))
    return told | {"kid": name}


@pytest.mark.slow
@pytest.mark.parametrize("discovers", [False, True])
def test_an_issuer_is_asked_for_its_keys_once(consul: Server, *, discovers: bool) -> None:
    answers: dict[str, Any] = {"/keys": {"keys": [published(KEY, "k1"), published(OTHER, "k2")]}}
    with issuer(answers) as (url, asked):
        answers["/.well-known/openid-configuration"] = {"issuer": url, "jwks_uri": f"{url}/keys"}
        config: dict[str, Any] = {"BoundAudiences": ["consul.io"], "ClaimMappings": {"sub": "sub"}}
        config |= {"OIDCDiscoveryURL": url} if discovers else {"JWKSURL": f"{url}/keys"}
        add(consul, "issued", config, ("", "service", "${value.sub}"))
        asked.clear()

        for key, name in ((KEY, "k1"), (OTHER, "k2")):
            made = log_in(consul, "issued", token(key, name=name, sub="a", iss=url))
            assert made["ServiceIdentities"] == [{"ServiceName": "a"}]
        with pytest.raises(HTTPError) as refused:
            log_in(consul, "issued", token(KEY, name="k3", sub="a", iss=url))
        refused.value.close()

        assert asked.count("/keys") == 1


def test_the_command_line_manages_auth_methods_and_logins(
    consul: Server,
    tmp_path: Path,
    capfdbinary: pytest.CaptureFixture[bytes],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{consul.host}:{consul.port}")
    monkeypatch.setenv("CONSUL_HTTP_TOKEN", MASTER)
    shell = Shell(capfdbinary)
    (tmp_path / "config").write_text(json.dumps(CONFIG))
    (tmp_path / "jwt").write_text(token() + "\n")

    config = f"-config=@{tmp_path}/config"
    code, out, _ = shell("acl", "auth-method", "create", "-type=jwt", "-name=cli", config)
    assert (code, out.splitlines()[:4]) == (
        0,
        ["Name:         cli", "Type:         jwt", "Description:", "Config:"],
    )
    shell("acl", "auth-method", "update", "-name=cli", "-description=d", "-max-token-ttl=5m")
    assert (
        "cli:\n   Type:         jwt\n   MaxTokenTTL:  5m0s\n   Description:  d"
        in (shell("acl", "auth-method", "list")[1])
    )
    rule = ("-method=cli", "-bind-type=service", "-bind-name=old")
    _, out, _ = shell("acl", "binding-rule", "create", "-format=json", *rule)
    id_ = f"-id={json.loads(out)['ID'][:18]}"
    shell("acl", "binding-rule", "update", id_, "-bind-name=${value.nomad_service}")
    assert "BindName:     ${value.nomad_service}\n" in shell("acl", "binding-rule", "read", id_)[1]

    files = (f"-bearer-token-file={tmp_path}/jwt", f"-token-sink-file={tmp_path}/secret")
    assert shell("login", "-method=cli", *files) == (0, "", "")
    secret = (tmp_path / "secret").read_text()
    assert (tmp_path / "secret").stat().st_mode & 0o777 == 0o600
    assert (
        "   web (Datacenters: all)" in shell("acl", "token", "read", "-self", f"-token={secret}")[1]
    )
    assert shell("logout", f"-token={secret}") == (0, "", "")
    assert shell("logout", f"-token={secret}")[0] == 1
    assert shell("acl", "binding-rule", "delete", id_)[0] == 0
    assert shell("acl", "auth-method", "delete", "-name=cli")[0] == 0


@pytest.mark.slow
def test_an_issuer_that_does_not_answer_is_named(consul: Server) -> None:
    with issuer({}) as (url, _):
        method = {"Name": "x", "Type": "jwt", "Config": {"JWKSURL": f"{url}/keys"}}
        status, text = refusal(consul, "PUT", "/acl/auth-method", method)

    assert (status, text) == (500, f"error fetching {url}/keys: HTTP status 404")


@pytest.mark.slow
def test_logins_do_not_flood_an_issuer_that_fails(consul: Server) -> None:
    answers: dict[str, Any] = {"/keys": {"keys": [published(KEY, "k1")]}}
    with issuer(answers) as (url, asked):
        add(consul, "failing", {"JWKSURL": f"{url}/keys"}, ("", "service", "web"))
        asked.clear()
        answers.clear()
        shown = {"AuthMethod": "failing", "BearerToken": token(aud=None)}

        told = [refusal(consul, "POST", "/acl/login", shown, "") for _ in range(3)]

    assert told[0] == (500, "the request to the token issuer failed; see the server's log")
    assert [status for status, _ in told[1:]] == [403, 403]
    assert asked == ["/keys"]


def test_kubernetes_identifies_the_owner_of_a_token(
    consul: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert run(["tls", "ca", "create"]) == 0
    authority = (tmp_path / "consul-agent-ca.pem").read_text()
    user = {"username": "system:serviceaccount:default:web-account", "uid": "u1"}
    account = "/api/v1/namespaces/default/serviceaccounts/web-account"
    notes = {"metadata": {"annotations": {"consul.hashicorp.com/service-name": "web"}}}
    review = {"status": {"authenticated": True, "user": user}}
    answers = {"/apis/authentication.k8s.io/v1/tokenreviews": review, account: notes}
    with issuer(answers) as (url, _):
        config = {"Host": url, "CACert": authority, "ServiceAccountJWT": token()}
        rule = ("serviceaccount.namespace == default", "service", "${serviceaccount.name}")
        add(consul, "k8s", config, rule, Type="kubernetes")

        made = log_in(consul, "k8s", token())
        assert made["ServiceIdentities"] == [{"ServiceName": "web"}]

        review["status"]["authenticated"] = False
        shown = {"AuthMethod": "k8s", "BearerToken": token()}
        assert refusal(consul, "POST", "/acl/login", shown, "")[0] == 403


def test_a_token_with_an_absurd_time_is_refused(consul: Server) -> None:
    add(consul, "absurd", CONFIG, SERVICE)
    huge = 10**400
    for claim in "exp", "nbf", "iat":
        for value in huge, -huge, float("inf"), float("nan"), [1], {}:
            shown = {"AuthMethod": "absurd", "BearerToken": token(**{claim: value})}
            assert refusal(consul, "POST", "/acl/login", shown, "")[0] == 403, (claim, value)
