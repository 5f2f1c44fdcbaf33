"""The server port accepts agents' calls, with the encryption that the settings require."""

from __future__ import annotations

import asyncio
import os
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Any

import pytest

from kvstore import Get, Put
from kvstore.codec.codec import encode_command
from raft.sessions import Command, encode_request
from shoal.consul.testing import Server, server
from shoal.runtime.node.client.connection import ClientConnection
from shoal.runtime.node.wire.messages import Hello, RequestKind, encode_hello
from shoal.runtime.node.wire.responses import Answer, Done, Refused
from shoal.runtime.node.wire.watch_messages import Cursor, encode_wait, encode_watch
from shoal.runtime.servers.consul.agent.encryption import AgentCertificates, agent_certificates
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.agent.settings import Settings
from shoal.runtime.servers.consul.command.main import run
from tests.interop.programs.running import ask
from tests.support.handshake import shake_hands

pytestmark = pytest.mark.real_time

KEY = b64encode(bytes(range(16))).decode()


def port_of(consul: Server) -> int:
    (member,) = ask(f"{consul.url}/v1/agent/members")
    return int(member["Tags"]["port"])


@pytest.mark.slow
def test_the_server_port_rejects_plain_store_requests() -> None:
    get = encode_command(Get("secret"))
    put = encode_request(Command(1, 1, 1, encode_command(Put("secret", b"other"))))
    asked = {
        RequestKind.STALE: get,
        RequestKind.READ: get,
        RequestKind.WRITE: put,
        RequestKind.WATCH: encode_watch("", "z", Cursor(1), 1.0),
        RequestKind.WAIT: encode_wait(0, 0.01, get),
    }

    async def say(port: int) -> list[Answer]:
        greeting = encode_hello(Hello("client", "guest"))
        channel = ClientConnection(greeting, ("127.0.0.1", port), lambda: None)
        channel.open()
        answers = [await channel.request(kind, data) for kind, data in asked.items()]
        channel.close()
        return answers

    with server() as consul:
        assert ask(f"{consul.url}/v1/kv/secret", "PUT", b"word") is True
        *refused, waited = asyncio.run(say(port_of(consul)))
        assert refused == [Refused("this is a Consul server: use its HTTP interface")] * 4
        assert waited == Done(b"")
        assert ask(f"{consul.url}/v1/kv/secret?raw") == b"word"


@pytest.fixture
def files(tmp_path: Path) -> dict[str, Any]:
    """Make certificates, as an operator does, and return the settings for them."""
    before = Path.cwd()
    os.chdir(tmp_path)
    try:
        assert run(["tls", "ca", "create"]) == 0
        assert run(["tls", "cert", "create", "-server"]) == 0
    finally:
        os.chdir(before)
    made = {"ca_file": "consul-agent-ca", "cert_file": "dc1-server-consul-0"}
    settings = {name: tmp_path / f"{file}.pem" for name, file in made.items()}
    return settings | {"key_file": tmp_path / "dc1-server-consul-0-key.pem"}


CHECKED = {"verify_incoming": True, "verify_outgoing": True, "verify_server_hostname": True}
FILES = {"files": True}
BY_KEY = {"encrypt": KEY}


def certificates(files: dict[str, Any], wanted: dict[str, Any]) -> AgentCertificates | None:
    plain = {name: value for name, value in wanted.items() if name != "files"}
    settings = Settings(**plain, **(files if "files" in wanted else {}))
    return agent_certificates(settings, lambda: [b64decode(KEY)] if settings.encrypt else [])


@pytest.mark.parametrize(
    ("of_server", "of_client", "trusted"),
    [
        (BY_KEY, BY_KEY, True),
        (FILES | CHECKED, FILES | CHECKED, True),
        (FILES | BY_KEY | CHECKED, BY_KEY, False),
        (FILES | BY_KEY, BY_KEY, True),
        (FILES | BY_KEY, FILES | BY_KEY | {"verify_outgoing": True}, True),
        (FILES | BY_KEY | {"verify_outgoing": True}, FILES | BY_KEY, True),
        (BY_KEY, FILES | CHECKED, False),
        (FILES, FILES | CHECKED | {"domain": "other."}, False),
    ],
    ids=[
        "the key",
        "certificates",
        "a client without the certificate that is needed",
        "certificates for HTTPS only",
        "certificates that clients ask for already",
        "certificates that clients ask for later",
        "a server without the certificate that is needed",
        "a certificate with another name",
    ],
)
def test_agents_trust_each_other_as_their_settings_say(
    files: dict[str, Any], of_server: dict[str, Any], of_client: dict[str, Any], *, trusted: bool
) -> None:
    ours, theirs = certificates(files, of_server), certificates(files, of_client)
    assert ours is not None
    assert theirs is not None
    client = theirs.connecting()
    assert client is not None

    assert shake_hands(ours.accepting(), client) == trusted


def test_an_agent_whose_certificates_are_missing_does_not_start(tmp_path: Path) -> None:
    gone = {"cert_file": tmp_path / "gone.pem", "key_file": tmp_path / "gone-key.pem"}

    with pytest.raises(ConfigurationError, match="Error loading certificates"):
        certificates(gone, FILES | BY_KEY)


def test_plain_connections_are_accepted_without_encryption_settings(files: dict[str, Any]) -> None:
    assert certificates(files, {}) is None
    only_https = certificates(files, FILES)
    assert only_https is not None
    assert only_https.allows_plain
    assert only_https.connecting() is None
    for protected in (BY_KEY, FILES | {"verify_incoming": True}):
        found = certificates(files, protected)
        assert found is not None
        assert not found.allows_plain


@pytest.mark.slow
def test_a_client_uses_a_server_that_checks_certificates(files: dict[str, Any]) -> None:
    options = files | CHECKED | BY_KEY
    with server(**options) as consul:
        (member,) = ask(f"{consul.url}/v1/agent/members")
        seeds = (f"127.0.0.1:{member['Port']}",)
        with server(
            node_name="c1", server=False, bootstrap_expect=0, join=seeds, **options
        ) as client:
            assert ask(f"{client.url}/v1/kv/a", "PUT", b"1") is True
            assert ask(f"{client.url}/v1/kv/a?raw") == b"1"
