"""Settings of later Consul versions work, are named in a warning, or are refused."""

import asyncio
import json
import ssl
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import attrs
import pytest

from shoal.consul.testing import server
from shoal.runtime.servers.consul.agent.configuration import read_command_line
from shoal.runtime.servers.consul.agent.error_texts import ConfigurationError
from shoal.runtime.servers.consul.command import agent
from shoal.runtime.servers.consul.command.main import run
from shoal.runtime.servers.consul.web.certificates import https_context

pytestmark = pytest.mark.real_time


@pytest.fixture(autouse=True)
def _in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read(*fragments):
    return read_command_line(["-data-dir=d", *(f"-hcl={text}" for text in fragments)])


def validate(text, capsys):
    Path("a.hcl").write_text(f'data_dir = "d"\n{text}')
    return run(["validate", "a.hcl"]), capsys.readouterr().err


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ("ports { grpc_tls = -1 }", "ports.grpc_tls"),
        ("Peering { enabled = false }", "Peering"),
        ("tls { grpc { use_auto_cert = true } }", "tls.grpc"),
        ('dns_config { recursor_strategy = "random" }', "dns_config.recursor_strategy"),
        ("autopilot { min_quorum = 3 }", "autopilot"),
        ('acl_datacenter = "dc2"', "acl_datacenter"),
        ('service { name = "a" connect { sidecar_service {} } }', "service.connect"),
        ('check { name = "a" ttl = "9s" failures_before_warning = 1 }', "failures_before_warning"),
    ],
)
def test_validate_names_a_setting_without_effect(text, name, capsys):
    code, printed = validate(text, capsys)

    assert code == 0
    assert name in printed


@pytest.mark.parametrize(
    ("text", "name"),
    [
        ('acl { tokens { agnet = "a" } }', "acl.tokens.agnet"),
        ('acl { tokens = "a" }', "acl.tokens"),
        ("tls { defaults { verify_incomming = true } }", "tls.defaults.verify_incomming"),
        ('tls { https { tls_min_version = "1.3" } }', "tls_min_version = 1.3"),
        ('log_level = "loud"', "log_level = loud"),
        ('check { name = "a" h2ping = "127.0.0.1:1" interval = "1s" }', "H2PING"),
        ('service { name = "a" check { udp = "127.0.0.1:1" interval = "1s" } }', "UDP"),
    ],
)
def test_validate_refuses(text, name, capsys):
    code, printed = validate(text, capsys)

    assert code == 1
    assert name in printed


def test_an_agent_starts_with_a_warning_about_an_unknown_token_name():
    found = read('acl { tokens { agnet = "a" default = "b" } }')

    assert found.acl_tokens["default"] == "b"
    assert found.without_effect == ("acl.tokens.agnet (unknown token name)",)


def test_the_tls_defaults_equal_the_top_level_keys():
    keys = 'ca_file = "a" cert_file = "b" verify_incoming = true verify_server_hostname = true'

    found = read(f'tls {{ defaults {{ {keys} tls_min_version = "TLSv1_3" }} }}')

    assert found == read(f'{keys} tls_min_version = "tls13"')
    assert found.verify_outgoing


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize("default", [True, False])
@pytest.mark.parametrize("block", ["https", "internal_rpc"])
def test_an_interface_overrides_the_tls_defaults_in_any_order(order, default, block):
    fragments = [
        f"tls {{ defaults {{ verify_incoming = {json.dumps(default)} }} }}",
        f"tls {{ {block} {{ verify_incoming = {json.dumps(not default)} }} }}",
    ]

    found = read(*fragments[::order])

    assert (found.verify_incoming or found.verify_incoming_https) == (default ^ (block == "https"))
    assert (found.verify_incoming or found.verify_incoming_rpc) == (default ^ (block != "https"))


@pytest.mark.slow
def test_https_and_rpc_may_have_different_certificates():
    assert run(["tls", "ca", "create"]) == run(["tls", "cert", "create", "-server"]) == 0
    files = 'cert_file = "dc1-server-consul-0.pem" key_file = "dc1-server-consul-0-key.pem"'

    found = read(
        f'tls {{ defaults {{ {files} }} internal_rpc {{ cert_file = "rpc.pem" ca_file = "rpc" }}'
        'https { ca_file = "consul-agent-ca.pem" verify_incoming = true } }'
    )

    assert (found.cert_file, found.ca_file) == (Path("rpc.pem"), Path("rpc"))
    context = https_context(found)
    assert (context.verify_mode, len(context.get_ca_certs())) == (ssl.CERT_REQUIRED, 1)
    with pytest.raises(ConfigurationError, match="Error loading certificates"):
        https_context(attrs.evolve(found, https_files={}))


def test_an_empty_string_leaves_a_setting_unset():
    found = read('acl { enabled = true } acl_datacenter = "" ca_file = "" pid_file = ""')

    assert found == read("acl { enabled = true }")


def test_the_pid_file_may_be_beside_a_new_data_directory(monkeypatch):
    def live(*_):
        return asyncio.sleep(0, result=0 if Path("node/pid").read_text() else 2)

    monkeypatch.setattr(agent, "_live", live)
    for name in ("log_to_output", "collect_less_often"):
        monkeypatch.setattr(agent, name, lambda *_: None)

    assert agent.run(["-data-dir=node/data", "-pid-file=node/pid"]) == 0


@pytest.mark.slow
def test_a_registration_is_refused_or_its_ignored_fields_are_logged(caplog):
    def register(what, **fields):
        body = json.dumps({"Name": "api", **fields}).encode()
        urlopen(Request(f"{consul.url}/v1/agent/{what}/register", body, method="PUT")).close()

    check = {"H2PING": "127.0.0.1:1", "Interval": "1s"}
    with server() as consul:
        for what, fields in (("service", {"Check": check}), ("check", check)):
            with pytest.raises(HTTPError) as refused:
                register(what, **fields)
            with refused.value as response:
                assert (response.code, b"H2PING" in response.read()) == (400, True)
        register("service", Connect={"Native": True})
        query = b'{"Name": "q", "Service": {"Service": "api", "Connect": true}}'
        urlopen(f"{consul.url}/v1/query", query).close()

    assert "Service.Connect of a prepared query has no effect" in caplog.text
    assert "have no effect in Shoal: connect" in caplog.text
