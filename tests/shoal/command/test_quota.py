"""`shoal quota`."""

import json
import socket
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

import shoal
from shoal.command.store.servers import Servers
from shoal.server.testing import temporary_server

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


@pytest.fixture
def running():
    with temporary_server() as server:
        yield server


def rows(printed):
    return [line.split() for line in printed.splitlines()[2:]]


def answer_with(monkeypatch, body):
    async def read():
        return body

    @asynccontextmanager
    async def get(*_):
        yield SimpleNamespace(read=read)

    monkeypatch.setattr(Servers, "get", get)


def test_a_quota_is_set_listed_and_dropped(command, server):
    server.store.put("a/x", bytes(997))
    for _ in range(2):
        printed = command("quota", "set", "a/", "--bytes", "2kb", "--keys", "10")
        assert rows(printed) == [["a/", "1000", "2000", "1", "10", "50%"]]
    with pytest.raises(shoal.QuotaExceeded):
        server.store.put("a/y", bytes(1000))
    command("quota", "set", "--store", "--bytes", "64MiB")
    command("quota", "set", "a/", "--keys", "4")

    assert rows(command("quota", "list")) == [
        ["(store)", "1000", str(64 << 20), "1", "-", "0%"],
        ["a/", "1000", "-", "1", "4", "25%"],
    ]
    assert "the quota is full" in command("quota", "set", "a/", "--bytes", "64")
    assert command("quota", "drop", "a/") == ""
    assert "no quota on 'a/'" in command("quota", "drop", "a/", code=1)
    server.store.put("a/y", bytes(1000))


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["set", "a/"], "pass --bytes, --keys or both"),
        (["set", "a/", "--bytes", "0"], "refuse every write"),
        (["set", "a/", "--keys", "0"], "refuse every write"),
        (["set", "a/", "--bytes", "-1"], "not a size"),
        (["set", "a/", "--keys", "-1"], "not a non-negative"),
        (["set", "a/", "--bytes", "9999999TiB"], "too large"),
        (["set", "a", "--bytes", "1"], "slash"),
        (["set", "", "--bytes", "1"], "is empty"),
        (["set", "--bytes", "1"], "is required"),
        (["set", "a/", "--store", "--bytes", "1"], "not allowed"),
        (["set", "--store", "--keys", "1"], "protects the servers' memory"),
        (["drop", ""], "is empty"),
        (["list", "--at", "a:1"], "need an https:// URL"),
    ],
)
def test_a_slip_is_refused_before_the_command_connects(command, words, text):
    assert text in command("quota", "--at=http://127.0.0.1:1", *words, code=2)


def test_a_monitor_may_only_list_and_a_team_not_even_that(command, server, monkeypatch):
    monkeypatch.setenv("SHOAL_TOKEN", server.add_token("admin", admin=True))
    command("quota", "set", "a\x1b[2J/", "--keys", "1")
    monitor, team = (
        command("token", "create", name, flag).strip()
        for name, flag in (("monitor", "--monitor"), ("team", "--write=a/"))
    )

    monkeypatch.setenv("SHOAL_TOKEN", team)
    assert "`operator` read" in command("quota", "list", code=1)
    assert "--admin" in command("quota", "set", "a/", "--keys", "2", code=1)
    assert "--admin" in command("quota", "drop", "a/", code=1)
    monkeypatch.setenv("SHOAL_TOKEN", monitor)
    assert "--admin" in command("quota", "drop", "a\x1b[2J/", code=1)
    assert rows(command("quota", "list"))[-1][0] == r"a\x1b[2J/"


def test_a_silent_server_delays_no_list(command, server):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        at = server.url.replace("//", f"//127.0.0.1:{silent.getsockname()[1]},")

        assert "max bytes" in command("quota", "list", "--at", at, "--timeout", "9999")


def test_servers_that_cannot_list_still_take_changes(command, server, monkeypatch):
    answer_with(monkeypatch, b'{"name": "a"}')

    assert "4.0.0" in command("quota", "list", code=1)
    assert command("quota", "set", "a/", "--bytes", "1") == ""
    with pytest.raises(shoal.QuotaExceeded):
        server.store.put("a/x", b"")
    assert "cannot tell whether 'a/' had a quota" in command("quota", "drop", "a/")
    server.store.put("a/x", b"")


@pytest.mark.parametrize(
    "quotas", [[], {"a/": {}}, {"a/": {"bytes": [1, None], "keys": [1, None]}}, {"a/": 1}]
)
def test_a_malformed_list_is_refused(command, monkeypatch, quotas):
    answer_with(monkeypatch, json.dumps({"quotas": quotas}).encode())

    assert "not a list of quotas" in command("quota", "list", "--at=http://127.0.0.1:1", code=1)
