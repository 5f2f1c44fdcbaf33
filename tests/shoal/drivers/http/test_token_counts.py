"""The metrics count the calls of each valid token."""

import re

import pytest

import kvstore as kv
from raft.statemachine import Extended
from shoal.drivers.http.server.access.gate import Gate
from shoal.drivers.http.wire.tokens import new_token
from tests.support.http_clients import on_loop
from tests.support.profiling import profiled
from tests.support.raft_drivers import alone
from tests.support.store_clients import until
from tests.support.token_servers import Echo, Teams, request, secret

pytestmark = [pytest.mark.slow, pytest.mark.real_time]

GET = kv.encode_command(kv.Get("billing/x"))


def counts(servers, unit="calls", at="a"):
    pattern = rf'(?m)^shoal_raft_token_{unit}_total\{{token="(.*)"\}} (\d+)$'
    found = re.findall(pattern, servers.servers[at].metrics())
    assert len(found) == len(dict(found))
    return {name: int(value) for name, value in found}


def held(servers):
    return servers.servers["a"]._clients.tokens.counts


async def read_as(servers, name, at="a"):
    return (await (await servers.peer(name, at)).raw("query", GET))[0]


@on_loop
@pytest.mark.parametrize("make", [kv.Replica, lambda: Extended(kv.Replica(), Echo())])
async def test_each_call_counts_once_even_if_it_is_refused(make):
    async with Teams(make=make) as servers:
        assert counts(servers) == {"admin": 0, "billing": 0, "search": 0, "reader": 0}
        billing, search, reader = [await servers.peer(it) for it in ("billing", "search", "reader")]

        await billing.register()  # The servers create their own token for this.
        await billing.raw("query", GET)
        assert (await search.raw("tokens", b""))[0] != 200
        await reader.execute(write := request(1, 1, kv.Put("billing/x")))  # after a quorum check

        assert counts(servers) == {"admin": 0, "billing": 2, "search": 1, "reader": 1}
        assert counts(servers, "bytes")["reader"] == len(write)


@on_loop
async def test_two_ports_share_the_counts():
    async with Teams() as servers:
        await read_as(servers, "billing")
        del servers.ports["a"]
        await servers.open("a")
        await read_as(servers, "billing")

        assert counts(servers)["billing"] == 2


@on_loop
async def test_a_call_counts_at_a_server_that_first_has_to_learn_of_its_token(monkeypatch):
    async def grant_first(gate, call, decide=Gate.decide):
        await servers.grant("new", read="billing/")
        await decide(gate, call)

    monkeypatch.setattr(Gate, "decide", grant_first)
    async with Teams() as servers:
        assert await read_as(servers, "new") == 200

        assert counts(servers)["new"] == 1


@on_loop
async def test_an_unknown_token_creates_no_series():
    async with Teams(teams={"admin": {"admin": True}}) as servers:
        await servers.submit(kv.SetToken(kv.Token("without a secret")))

        assert await read_as(servers, "stranger") != 200

        assert not held(servers)
        assert counts(servers) == {"admin": 0}


@on_loop
@pytest.mark.parametrize("ending", ["revoked", "expired"])
async def test_the_counts_of_an_ended_token_leave_memory_without_a_scrape(ending):
    short = kv.SetToken(
        new_token("billing", secret("billing"), write="billing/"), kv.Milliseconds(1)
    )
    async with Teams() as servers:
        await read_as(servers, "billing")
        assert held(servers)

        await servers.submit(kv.DropToken("billing") if ending == "revoked" else short)

        await until(lambda: not held(servers))
        assert "billing" not in counts(servers)


@on_loop
async def test_a_token_keeps_its_counts_until_it_is_created_again(monkeypatch):
    async with Teams() as servers:
        tokens = servers.servers["a"]._clients.tokens
        await read_as(servers, "billing")
        await read_as(servers, "search")
        await servers.grant("billing", write="more/")
        await servers.submit(kv.SetQuota("billing", 1))
        assert counts(servers)["billing"] == 1

        with monkeypatch.context() as patch:
            patch.setattr(tokens, "prune", lambda: None)  # Everything happens between two checks.
            await servers.submit(kv.DropToken("billing"))
            await servers.grant("billing", write="billing/")
            await read_as(servers, "billing")

        assert counts(servers) == {"admin": 0, "billing": 1, "search": 1, "reader": 0}


@on_loop
async def test_a_snapshot_ends_the_counts_of_the_tokens_that_it_replaces():
    def install(replica):
        other = kv.Replica()
        other.restore(replica.snapshot())
        for command in kv.DropToken("search"), kv.SetToken(new_token("billing", "shoal_new")):
            other.apply(1, kv.encode_command(command), 0.0)
        replica.restore(other.snapshot())

    async with Teams() as servers:
        for name in "billing", "search", "reader":
            await read_as(servers, name)

        await servers.servers["a"].read(install)

        assert counts(servers) == {"admin": 0, "billing": 0, "reader": 1}
        assert len(held(servers)) == 1


@on_loop
async def test_names_stay_text_and_the_metrics_show_nothing_else_of_the_store():
    names = (
        'x"} 1\nforged 7\r\x1b[2J',
        "a\n",
        "a\\n",
        "a\\\\n",
        "'\"",
        "\\'\"",
        "'",
        "\\'",
        "é\u2028",
    )
    async with Teams(teams={name: {"write": "private/"} for name in names}) as servers:
        for name in names:
            await servers.submit(kv.SetQuota(name, 5))
            await servers.submit(kv.Put(f"{name}private", b"private"))
        metrics = servers.servers["a"].metrics
        await until(lambda: metrics().count("prefix_quota_limit{") == len(names))
        text = metrics()

        assert len(counts(servers)) == len(names)
    series = [line.rsplit(" ", 1)[0] for line in text.split("\n")[:-1] if line[0] != "#"]
    assert all(it.isprintable() and it.startswith("shoal_raft_") for it in series)
    assert len(series) == len(set(series))
    assert not re.search("private|sha256|shoal_(?!raft)", text)


@on_loop
async def test_tokens_that_no_client_can_use_have_no_series():
    command = kv.SetToken(kv.Token("team", "plain"))
    async with alone(kv.Replica()) as without_port:
        await without_port.submit(kv.encode_command(command))
        assert "team" not in without_port.metrics()

    async with Teams(make=lambda: kv.Replica(feature_level=4), teams={}) as servers:
        await servers.submit(command)
        assert counts(servers) == {}


@on_loop
async def test_counting_adds_under_one_percent_to_the_function_calls(monkeypatch):
    """A stale read is the cheapest call. Only the event loop's share of it is measured."""

    def profile(frame, event, _):
        nonlocal total, in_gate
        if event in ("call", "c_call"):
            total += 1
            while frame and frame.f_code is not code:
                frame = frame.f_back
            in_gate += frame is not None

    async def measure():
        nonlocal total, in_gate
        total = in_gate = 0
        with profiled(profile):
            for _ in range(50):
                await store.get("billing/x", stale=True)
        return in_gate

    def check_only(gate, call):
        call.is_counted = True
        check(gate, call)

    total = in_gate = 0
    check, code = Gate._check, Gate._check.__code__
    async with Teams() as servers:
        store = await servers.as_team("billing")
        await measure()
        counted = await measure()
        monkeypatch.setattr(Gate, "_check", check_only)
        uncounted = await measure()

    assert 0 < counted - uncounted <= total / 100
