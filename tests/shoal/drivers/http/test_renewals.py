"""The call `renew`, at a server."""

import asyncio

import pytest

import kvstore as kv
from raft.statemachine.overload.urgency import URGENT_SIZE_MAX
from shoal.drivers.http.wire.renewals import EXISTS, HURRIED, MISSING
from tests.support.http_clients import on_loop
from tests.support.store_clients import Servers
from tests.support.stream_peers import connected

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


async def open_sessions(servers, names, node="n"):
    options = {"ttl": kv.seconds(60), "bindings": (f"node:{node}",)}
    commands = (kv.SessionOpen(name, **options) for name in names)
    assert all(await asyncio.gather(*map(servers.submit, commands)))


def note_commands(servers):
    commands, submit = [], servers.servers["a"].submit
    servers.servers["a"].submit = lambda data: commands.append(data) or submit(data)
    return commands


@on_loop
async def test_a_crowd_shares_commands_that_are_small_enough_to_be_urgent():
    def deadlines(replica):
        return [replica.store.session_deadline(name) for name in names]

    names = [f"{number:032}" for number in range(100)]
    async with Servers() as servers, connected(servers) as peer:
        await open_sessions(servers, names)
        before, commands = await servers.servers["a"].read(deadlines), note_commands(servers)
        await asyncio.sleep(0.01)

        responses = await peer.call("renew", *[(name, None, 0.6, "more") for name in names])

        assert responses == [(200, EXISTS)] * 100
        assert min(await servers.servers["a"].read(deadlines)) > max(before)
        assert (len(commands), max(map(len, commands)) <= URGENT_SIZE_MAX) == (4, True)


@on_loop
async def test_a_hurried_renewal_has_its_own_command_and_does_not_wait_for_slow_ones(monkeypatch):
    monkeypatch.setattr("shoal.drivers.http.server.renewals._INTERVAL_MAX", 60)
    async with Servers() as servers, connected(servers) as peer:
        await open_sessions(servers, "abc")
        await peer.call("renew", ("a", None, 60))
        commands = note_commands(servers)

        await peer.call("renew", ("a", None, 60), ("b", None, 60), ("c", None, HURRIED))

        assert commands == [kv.encode_command(kv.SessionRenew(it)) for it in [("c",), ("a", "b")]]


@on_loop
async def test_a_bad_request_fails_alone_and_costs_no_command():
    bad = [("x" * 5000, None, 0.3), ("own", "x" * 5000, 0.3), (7, None, 0.3), (), None]
    bad += ("own", None, float("nan")), ("own", None, -1)
    missing = [(name, None, 0.3) for name in ("gone", "", "\0")]
    async with Servers() as servers, connected(servers) as peer:
        await open_sessions(servers, ["own"])
        commands = note_commands(servers)

        responses = await peer.call("renew", ("own", None, 0.3), *missing, *bad)

        assert responses[:4] == [(200, EXISTS)] + [(200, MISSING)] * 3
        assert [status for status, _ in responses[4:]] == [422] * len(bad)
        assert len(commands) == 1


@on_loop
async def test_a_denied_session_fails_alone_and_is_not_reported_as_missing():
    token = kv.Token("team", rules=(kv.Rule("session", "ours", kv.Level.WRITE),))
    async with Servers(require_token=False) as servers, connected(servers) as peer:
        await open_sessions(servers, ["own"], node="ours")
        await open_sessions(servers, ["foreign"], node="theirs")
        assert await servers.submit(kv.SetToken(kv.Token("root", management=True)))
        for command in kv.SetToken(token), kv.Configure(kv.Config(acl=kv.AclMode.DENY)):
            assert await servers.submit(command)

        requests = ("own", "team", 0.3), ("foreign", "team", 0.3), ("own", "unknown", 0.3)
        own, *others = await peer.call("renew", *requests)

        assert (own, [status for status, _ in others]) == ((200, EXISTS), [422, 422])


@on_loop
async def test_a_cancelled_renewal_costs_nothing_and_a_failure_reaches_all(caplog):
    async with Servers() as servers, connected(servers) as peer:
        await peer.call("renew", ("a", None, 0.2))
        commands = note_commands(servers)
        await peer.begin("renew", [("a", None, 0.2)])
        await peer.send((1, "", b""))
        await asyncio.sleep(0.3)
        assert commands == []

        servers.servers["a"].submit = lambda _: 1 / 0
        responses = await peer.call("renew", ("a", None, 0.2), ("b", None, 0.2))

        assert responses == [(500, b"the server has failed")] * 2
        assert "ZeroDivisionError" in caplog.text
