"""Agents and clients accept the files that `shoal consul tls` generates."""

from __future__ import annotations

from pathlib import Path

import pytest
from cryptography import x509

from shoal.consul.testing import server
from shoal.runtime.servers.consul.command.client import Client, RequestError, Target
from shoal.runtime.servers.consul.command.main import run


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Run each test in a folder of its own, with a CA."""
    monkeypatch.chdir(tmp_path)
    assert run(["tls", "ca", "create"]) == 0
    return tmp_path


@pytest.mark.slow
def test_an_agent_and_its_clients_trust_each_other(folder: Path) -> None:
    for kind in ("-server", "-server", "-cli"):
        assert run(["tls", "cert", "create", kind]) == 0

    files = {file.name: file.stat().st_mode & 0o777 for file in folder.iterdir()}
    names = ["consul-agent-ca", "dc1-server-consul-0", "dc1-server-consul-1", "dc1-cli-consul-0"]
    expected = {f"{name}.pem": 0o644 for name in names}
    assert files == expected | {f"{name}-key.pem": 0o600 for name in names}
    ca, own = (folder / f"{name}.pem" for name in names[:2])
    settings = {"ca_file": ca, "cert_file": own, "key_file": folder / f"{names[1]}-key.pem"}
    with server(https_port=0, verify_incoming=True, **settings) as consul:
        host, port = consul.agent.https_address
        target = Target(address=f"https://{host}:{port}", ca_file=str(ca))
        with pytest.raises(RequestError):
            Client(target).get("/v1/status/leader")  # without a certificate
        cli = str(folder / names[3])
        target = Target(
            address=target.address,
            ca_file=str(ca),
            cert_file=f"{cli}.pem",
            key_file=f"{cli}-key.pem",
            server_name="server.dc1.consul",
        )
        assert Client(target).get("/v1/status/leader")


def test_a_certificate_has_the_requested_names(folder: Path) -> None:
    asked = ["-node=n1", "-dc=dc2", "-additional-dnsname=a.b", "-additional-ipaddress=10.0.0.1"]
    assert run(["tls", "cert", "create", "-server", *asked]) == 0

    made = x509.load_pem_x509_certificate((folder / "dc2-server-consul-0.pem").read_bytes())
    names = made.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    expected = {"n1.server.dc2.consul", "server.dc2.consul", "localhost", "a.b"}
    assert {*names.get_values_for_type(x509.DNSName)} == expected
    assert {*map(str, names.get_values_for_type(x509.IPAddress))} == {"127.0.0.1", "10.0.0.1"}


@pytest.mark.parametrize(
    ("words", "told"),
    [
        ("ca create", "consul-agent-ca.pem already exists."),
        ("cert create", "Please provide either -server, -client, or -cli"),
        ("cert create -client -node=n1", "-node requires -server"),
        ("cert create -cli -domain=x", "Error reading CA: open x-agent-ca.pem: no such file"),
        ("cert create -cli -key=consul-agent-ca.pem", "Error reading CA key"),
        ("cert create -server -additional-ipaddress=x", "-additional-ipaddress: 'x' does not"),
        ("cert create -cli -days=99999999999", "-days"),
    ],
)
def test_a_mistake_is_named_and_leaves_no_file(
    folder: Path, capsys: pytest.CaptureFixture[str], words: str, told: str
) -> None:
    assert run(["tls", *words.split()]) == 1

    assert told in capsys.readouterr().err
    assert len([*folder.iterdir()]) == 2


def test_a_ca_may_be_constrained_to_its_domain(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["tls", "ca", "create", "-domain=d", "-name-constraint", "-cluster-id=c"]) == 0
    assert run(["tls", "cert", "create", "-cli", "-domain=d"]) == 0
    assert run(["tls", "cert", "create", "-server", "-domain=d", "-additional-dnsname=a.b"]) == 1

    assert '"a.b" is not permitted' in capsys.readouterr().err
