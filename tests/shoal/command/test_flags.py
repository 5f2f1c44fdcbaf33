"""The flags and variables that select a store."""

import argparse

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
