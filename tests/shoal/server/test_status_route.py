"""`/status` and `/status?quotas` on the clients' port."""

import json
from contextlib import asynccontextmanager

import pytest

import kvstore as kv
from raft.statemachine import FailureCode
from shoal.base.engine.release import release
from shoal.drivers import RequestError
from shoal.drivers.http.server.access.gate import Gate
from shoal.server.routes import OperatorRoutes
from tests.support.http_clients import on_loop
from tests.support.token_servers import Teams, secret

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

MONITOR = kv.Token("monitor", secret("monitor"), rules=(kv.Rule("operator", "", kv.Level.READ),))


@asynccontextmanager
async def running():
    servers = Teams()
    server = servers.servers["a"]
    servers.options["routes"] = OperatorRoutes(server, plaintext=True).definitions()
    async with servers:
        for it in kv.SetToken(MONITOR), kv.SetQuota("a/", None, 50), kv.Put("a/k", b"v"):
            assert await servers.submit(it)
        yield servers, server


@on_loop
async def test_a_monitor_gets_the_quotas_only_if_it_asks():
    async with running() as (servers, server):
        plain = json.loads((await servers.get("/status", "monitor"))[1])
        full = json.loads((await servers.get("/status?quotas", "monitor"))[1])
        denied = await servers.get("/status?quotas", "billing")
        assert 'token_calls_total{token="monitor"} 2\n' in server.metrics()

    assert (plain["release"], "quotas" in plain) == (release(), False)
    assert full["quotas"] == {"a/": {"keys": [1, None], "bytes": [4, 50]}}
    assert (denied[0], b"which --monitor gives" in denied[1]) == (403, True)


@on_loop
async def test_only_the_quotas_need_a_quorum(monkeypatch):
    async def fail(*_):
        raise RequestError("no leader is known", FailureCode.TIMEOUT)

    async with running() as (servers, server):
        monkeypatch.setattr(server, "read", fail)

        assert (await servers.get("/status", "monitor"))[0] == 200
        code, text = await servers.get("/status?quotas", "monitor")

    assert code == 503
    assert b"no leader is known" in text


@on_loop
async def test_a_server_that_cannot_check_a_token_says_why_it_is_not_ready(monkeypatch):
    async def fail(*_, **__):
        raise RequestError("try again", FailureCode.TIMEOUT)

    async with running() as (servers, server):
        monkeypatch.setattr(Gate, "decide", fail)
        monkeypatch.setattr(server, "why_not_ready", lambda: "has not joined a cluster")

        answer = await servers.get("/status", "unknown")

    assert answer == (503, b"cannot check the token: has not joined a cluster\n")


@on_loop
async def test_a_token_that_is_revoked_during_the_read_gets_no_quotas(monkeypatch):
    async def revoke_first(*arguments, **options):
        await servers.submit(kv.DropToken("monitor"))
        return await read(*arguments, **options)

    async with running() as (servers, server):
        read = server.read
        monkeypatch.setattr(server, "read", revoke_first)

        assert (await servers.get("/status?quotas", "monitor"))[0] == 403
