"""Each security setting is enforced, or the agent refuses to start."""

from __future__ import annotations

import asyncio
import ssl
import time
from base64 import b64encode
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import ip_address
from pathlib import Path
from threading import Thread
from typing import Any, cast
from urllib.error import HTTPError, URLError
from urllib.request import Request, urlopen

import attrs
import pytest
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import NameOID

from shoal.consul.testing import Server, server
from shoal.runtime.servers.consul.agent.access import AccessCache
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.local import LocalState
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.checks import grpc
from shoal.runtime.servers.consul.command.client import Client, RequestError, Target
from shoal.runtime.servers.consul.command.line import Command, Line
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.access import EVERYTHING

pytestmark = pytest.mark.real_time


@pytest.fixture(scope="module")
def files(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Any]:
    """Return the settings for a certificate."""
    return certify(tmp_path_factory.mktemp("tls"))


def certify(folder: Path) -> dict[str, Any]:
    """Make a certificate for 127.0.0.1 that is its own authority; return the settings for it."""
    key = ec.generate_private_key(ec.SECP256R1())
    name, now = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "a")]), datetime.now(UTC)
    made = (
        x509.CertificateBuilder(name, name, key.public_key(), x509.random_serial_number())
        .not_valid_before(now - timedelta(days=1))
        .not_valid_after(now + timedelta(days=1))
        .add_extension(
            x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]), critical=False
        )
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, SHA256())
    )
    (folder / "cert.pem").write_bytes(made.public_bytes(Encoding.PEM))
    text = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    (folder / "key.pem").write_bytes(text)
    return {"cert_file": folder / "cert.pem", "key_file": folder / "key.pem"}


def status(consul: Server, path: str, method: str = "GET") -> tuple[int, str]:
    """Return the status and the body of an answer."""
    request = Request(consul.url + path, b"" if method == "PUT" else None, method=method)
    try:
        with urlopen(request) as answer:
            return answer.status, ""
    except HTTPError as error:
        return error.code, error.read().decode()


# --- HTTP


def test_only_the_allowed_networks_may_write() -> None:
    with server(allow_write_http_from=("10.0.0.0/8",)) as consul:
        assert status(consul, "/v1/kv/a", "PUT") == (403, "Access is restricted")
        assert status(consul, "/v1/agent/leave", "PUT") == (403, "Access is restricted")
        assert status(consul, "/v1/kv/a") == (404, "")


def test_blocked_endpoints_are_blocked_however_their_path_is_written() -> None:
    with server(http_block_endpoints=("/v1/kv",)) as consul:
        for path in ("/v1/kv/a", "/v1/%6bv/a", "/v1//kv/a", "/v1/agent/../kv/a"):
            assert status(consul, path) == (403, "Endpoint is blocked by agent configuration")
        assert status(consul, "/v1/status/leader") == (200, "")


# --- TLS


def speak(consul: Server, context: ssl.SSLContext) -> str:
    """Return the version of TLS that an agent speaks."""
    host, port = consul.agent.https_address
    with urlopen(f"https://{host}:{port}/v1/status/leader", context=context) as answer:
        version: str = answer.fp.raw._sock.version()
        return version


@pytest.mark.slow
def test_tls_uses_the_configured_minimum_version_and_cipher_suites(files: dict[str, Any]) -> None:
    old = ssl.create_default_context(cafile=files["cert_file"])
    old.maximum_version = ssl.TLSVersion.TLSv1_2
    other = ssl.create_default_context(cafile=files["cert_file"])
    other.maximum_version = ssl.TLSVersion.TLSv1_2
    other.set_ciphers("ECDHE-ECDSA-AES256-GCM-SHA384")
    suites = ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",)

    with server(https_port=0, tls_min_version="tls13", **files) as consul:
        assert speak(consul, ssl.create_default_context(cafile=files["cert_file"])) == "TLSv1.3"
        with pytest.raises(URLError, match="SSL"):
            speak(consul, old)
    with server(https_port=0, tls_cipher_suites=suites, **files) as consul:
        assert speak(consul, old) == "TLSv1.2"
        with pytest.raises(URLError, match="SSL"):
            speak(consul, other)


def test_https_clients_need_a_certificate_from_a_trusted_ca(files: dict[str, Any]) -> None:
    known = ssl.create_default_context(cafile=files["cert_file"])
    known.load_cert_chain(files["cert_file"], files["key_file"])
    folder = files["cert_file"].parent / "authorities"
    folder.mkdir()
    (folder / "own.pem").write_bytes(files["cert_file"].read_bytes())

    with server(https_port=0, verify_incoming_https=True, ca_path=folder, **files) as consul:
        assert speak(consul, known)
        with pytest.raises(OSError, match=r"closed connection|SSL|Broken pipe|reset"):
            speak(consul, ssl.create_default_context(cafile=files["cert_file"]))


def test_a_reload_shows_a_renewed_certificate(tmp_path: Path) -> None:
    with server(https_port=0, **certify(tmp_path)) as consul:
        files = certify(tmp_path)
        renewed = ssl.create_default_context(cafile=files["cert_file"])
        with pytest.raises(URLError, match="certificate verify failed"):
            speak(consul, renewed)
        consul.agent.reload()

        assert speak(consul, renewed)


@pytest.mark.parametrize(
    ("settings", "complaint"),
    [
        ({"verify_incoming_https": True}, "'verify_incoming' needs a 'ca_file' or a 'ca_path'"),
        ({"tls_min_version": "tls9"}, "tls_min_version: 'tls9' is not one of tls10, tls11"),
        ({"tls_cipher_suites": ("TLS_OWN",)}, "unsupported cipher suite 'TLS_OWN'"),
        ({"ca_file": Path("none.pem")}, "Error loading certificates"),
    ],
)
def test_invalid_tls_settings_are_rejected_at_startup(
    files: dict[str, Any], settings: dict[str, Any], complaint: str
) -> None:
    with (
        pytest.raises(ConfigurationError, match=complaint),
        server(https_port=0, **files | settings),
    ):
        pytest.fail("it has started")


@pytest.mark.parametrize("setting", ["verify_incoming", "verify_incoming_rpc", "verify_outgoing"])
def test_servers_do_not_start_without_the_certificates_that_they_have_to_check(
    setting: str,
) -> None:
    settings: dict[str, Any] = {setting: True}

    with pytest.raises(ConfigurationError, match=r"needs.* 'ca_file'"), server(**settings):
        pytest.fail("it has started")


@pytest.mark.slow
def test_commands_verify_the_agents_certificate_unless_disabled(files: dict[str, Any]) -> None:
    with server(https_port=0, **files) as consul:
        address = "https://{}:{}".format(*consul.agent.https_address)

        assert Client(Target(address=address, verifies=False)).get("/v1/status/leader")
        assert Client(Target(address=address, ca_path=str(files["cert_file"].parent)))
        with pytest.raises(RequestError, match="certificate verify failed"):
            Client(Target(address=address)).get("/v1/status/leader")


def test_commands_log_in_at_a_proxy_as_the_environment_says(
    monkeypatch: pytest.MonkeyPatch, files: dict[str, Any]
) -> None:
    asked: list[str | None] = []

    class Proxy(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            asked.append(self.headers["Authorization"])
            self.send_response(200)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Proxy) as proxy:
        answering = Thread(target=proxy.handle_request)
        answering.start()
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"127.0.0.1:{proxy.server_port}")
        monkeypatch.setenv("CONSUL_HTTP_AUTH", "Zoë:a:b")
        monkeypatch.setenv("CONSUL_HTTP_SSL_VERIFY", "false")
        monkeypatch.setenv("CONSUL_CAPATH", str(files["cert_file"].parent))
        target = Line(Command(run=lambda _: 0, about=""), []).target()
        Client(target).ask("GET", "/")
        answering.join()

    assert asked == [f"Basic {b64encode('Zoë:a:b'.encode()).decode()}"]
    assert (target.verifies, target.ca_path) == (False, str(files["cert_file"].parent))


# --- checks


@pytest.mark.slow
def test_a_grpc_check_skips_certificate_verification_only_if_configured(
    files: dict[str, Any],
) -> None:
    library = pytest.importorskip("grpc")

    method = library.unary_unary_rpc_method_handler(lambda *_: b"\x08\x01")
    health = library.method_handlers_generic_handler("grpc.health.v1.Health", {"Check": method})
    pair = files["key_file"].read_bytes(), files["cert_file"].read_bytes()
    answering = library.server(ThreadPoolExecutor(1), handlers=[health])
    port = answering.add_secure_port("127.0.0.1:0", library.ssl_server_credentials([pair]))
    answering.start()
    definition = {"GRPC": f"127.0.0.1:{port}", "GRPCUseTLS": True}

    trusting = asyncio.run(grpc.run(definition | {"TLSSkipVerify": True}))
    checking = asyncio.run(grpc.run(definition))
    answering.stop(None).wait()

    assert (trusting.status, checking.status) == ("passing", "critical")


def test_check_output_is_discarded_if_configured() -> None:
    local = LocalState("n", lambda: None)
    local.keeps_output = False
    local.add_check({"Name": "a", "TTL": 9})

    local.update_check("a", "passing", "a secret")

    assert (local.checks["a"].record["Status"], local.checks["a"].record["Output"]) == (
        "passing",
        "",
    )


# --- gossip


def test_gossip_does_not_listen_on_an_unconfigured_address() -> None:
    with pytest.raises(ConfigurationError, match="serf_lan"), server(serf_lan_addr="127.0.0.9"):
        pytest.fail("it has started")


def test_members_outside_the_allowed_networks_are_excluded_from_gossip() -> None:
    with server(node_name="a", serf_lan_allowed=("10.0.0.0/8",)) as closed, server() as other:
        host, port = closed.agent.node.core.address

        assert status(other, f"/v1/agent/join/{host}:{port}", "PUT")[0] == 500
        assert [peer.name for peer in closed.agent.node.core.known] == ["a"]


# --- rights while no server answers


class Silent:
    """A connection to servers of which none answers."""

    async def access(self, _: str) -> None:
        """Know nothing here."""

    async def read(self, *_: object) -> None:
        """Fail."""
        raise ConsulError(500, "No cluster leader")


@pytest.mark.parametrize(
    ("policy", "known", "unknown"),
    [
        ("allow", True, True),
        ("deny", False, False),
        ("extend-cache", True, False),
        ("async-cache", True, False),
    ],
)
def test_the_down_policy_holds_while_no_server_answers(
    policy: str, known: bool, unknown: bool
) -> None:
    cache = AccessCache(cast("StateClient", Silent()), policy)
    cache._known["known"] = time.monotonic() - 1, EVERYTHING

    async def is_allowed(secret: str) -> bool:
        try:
            return await cache.of(secret) is EVERYTHING
        except ConsulError:
            return False

    assert asyncio.run(is_allowed("known")) is known
    assert asyncio.run(is_allowed("unknown")) is unknown


@pytest.mark.slow
def test_a_reload_applies_client_verification_and_forgets_a_removed_ca(
    files: dict[str, Any], tmp_path: Path
) -> None:
    other = certify(tmp_path)

    def client(own: dict[str, Any] | None) -> ssl.SSLContext:
        context = ssl.create_default_context(cafile=files["cert_file"])
        if own is not None:
            context.load_cert_chain(own["cert_file"], own["key_file"])
        return context

    with server(https_port=0, **files) as consul:
        assert speak(consul, client(None))
        for trusted, rejected in ((files, None), (other, files)):
            changes = {"verify_incoming_https": True, "ca_file": trusted["cert_file"]}
            read = attrs.evolve(consul.agent.settings, **changes)
            consul.agent._read_again = lambda read=read: read
            assert status_of_reload(consul) == 200
            assert speak(consul, client(trusted))
            with pytest.raises(OSError):  # noqa: PT011 - an alert or a reset, by TLS version
                speak(consul, client(rejected))


def status_of_reload(consul: Server) -> int:
    return status(consul, "/v1/agent/reload", "PUT")[0]


@pytest.mark.slow
def test_a_reload_names_the_settings_that_need_a_restart(caplog: pytest.LogCaptureFixture) -> None:
    with server() as consul:
        read = consul.agent.settings
        consul.agent._read_again = lambda: read
        assert status_of_reload(consul) == 200
        assert "restart" not in caplog.text

        read = attrs.evolve(read, acl_enabled=True, http_block_endpoints=("/v1/kv",))
        assert status_of_reload(consul) == 200

    assert "only after a restart: acl.enabled, http_config.block_endpoints" in caplog.text
