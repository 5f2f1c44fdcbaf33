"""The flags and variables that select a store."""

import argparse
from unittest.mock import Mock

import pytest

from shoal.base.process.arguments import Parser
from shoal.command.flags import add_store, read_credentials


@pytest.fixture(autouse=True)
def _variables(monkeypatch):
    monkeypatch.setenv("SHOAL_USER", "for:etcd")
    for name in "ca", "cert", "key":
        monkeypatch.setenv(f"SHOAL_TLS_{name.upper()}_FILE", name)


def credentials(*words):
    add_store(parser := Parser())
    return read_credentials(parser.parse_args(words))


def test_https_takes_the_files_from_the_environment_and_no_user():
    found = credentials("--at", "HTTPS://a:1")

    assert (found["tls"], found["user"]) == (("ca", "cert", "key"), None)


def test_a_flag_replaces_its_own_variable():
    assert credentials("--at", "https://a:1", "--tls-ca-file", "new")["tls"] == (
        "new",
        "cert",
        "key",
    )


@pytest.mark.parametrize("url", ["http://a:1", "a:1", "etcd://a", "etcds://a", "postgresql://a/b"])
def test_other_schemes_ignore_the_variables(url):
    assert credentials("--at", url)["tls"] is None


def test_a_missing_file_is_named_with_its_flag_and_its_variable(monkeypatch):
    monkeypatch.setenv("SHOAL_TLS_KEY_FILE", "")

    with pytest.raises(argparse.ArgumentTypeError) as error:
        credentials("--at", "https://a:1")

    assert str(error.value) == "https:// needs --tls-key-file or $SHOAL_TLS_KEY_FILE"


def test_only_etcd_takes_the_ca_alone():
    assert credentials("--at", "etcds://a", "--tls-ca-file", "new")["tls"] == "new"
    with pytest.raises(argparse.ArgumentTypeError, match="must be given together"):
        credentials("--at", "a:1", "--tls-ca-file", "new")


@pytest.fixture
def sockets(monkeypatch):
    """Count the attempts to connect or to resolve a name, and let each fail."""
    attempt = Mock(side_effect=OSError("this test has no network"))
    for name in "socket.socket.connect", "socket.getaddrinfo":
        monkeypatch.setattr(name, attempt)
    return attempt


@pytest.mark.real_time
@pytest.mark.parametrize(
    "words",
    [
        "kv get k",
        "queue show q",
        "store status",
        "store backup saved",
        "token list",
        "quota list",
        "quota drop p/",
    ],
)
def test_no_command_sends_a_token_in_plaintext(words, command, monkeypatch, sockets):
    monkeypatch.setenv("SHOAL_TOKEN", "secret")

    assert "unencrypted" in command(*words.split(), "--at", "http://db.invalid:1", code=2)
    sockets.assert_not_called()


@pytest.mark.real_time
def test_the_first_token_is_not_created_in_plaintext(command, monkeypatch, sockets):
    monkeypatch.delenv("SHOAL_TOKEN", raising=False)
    words = "token create root --admin --first --at http://db.invalid:1"

    assert "unencrypted" in command(*words.split(), code=2)
    sockets.assert_not_called()


@pytest.mark.parametrize(
    "hosts", ["192.0.2.1", "127.0.0.1,db.invalid", "localhost.invalid", "127.0.0.1.invalid", "[::]"]
)
@pytest.mark.parametrize("flags", [(), ("--tls-ca-file", "ca")])
def test_one_tls_file_and_one_other_host_suffice(hosts, flags, monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", "secret")
    for name in "CA", "CERT", *["KEY"] * bool(flags):
        monkeypatch.delenv(f"SHOAL_TLS_{name}_FILE")

    with pytest.raises(argparse.ArgumentTypeError, match="write https://"):
        credentials("--at", f" HTTP://{hosts}", *flags)


@pytest.mark.parametrize(
    "url", ["http://LocalHost,127.0.0.2,[::1],[::ffff:127.0.0.1]", "https://a"]
)
def test_a_token_goes_to_loopback_and_over_tls(url, monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", "secret")

    assert credentials("--at", url)["token"] == "secret"


def test_without_tls_files_a_token_goes_to_any_host(monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", "secret")
    for name in "CA", "CERT", "KEY":
        monkeypatch.setenv(f"SHOAL_TLS_{name}_FILE", "")

    assert credentials("--at", "http://a")["token"] == "secret"
