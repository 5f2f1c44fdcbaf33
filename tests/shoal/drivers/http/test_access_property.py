"""No sequence of a restricted token's calls reads or changes anything outside its rules."""

import asyncio
from random import Random

import msgpack
import pytest

import kvstore as kv
from kvstore.acl.credentials import credential_for, recipe_of
from kvstore.keys import prefix_end
from raft.sessions import Close, encode_request
from shoal.command.main import main
from shoal.drivers.http import serve_clients
from shoal.server.routes import OperatorRoutes
from tests.support.http_clients import HOST, on_loop
from tests.support.token_servers import Teams, request, secret

pytestmark = pytest.mark.real_time

#: Only the keys that the token may not read have this in their values and in their last part.
MARK = "MARK"
PREFIXES = [
    *(f"{team}/" for team in ("billing", "billing", "billing-2", "config", "search")),
    *(f"\0shoal/lock/{team}%2Fjob/" for team in ("billing", "config", "search")),
    "\0shoal/token-changes/0/",
    *("", "b", "\0", "\0shoal/", "\0shoal/lock/"),
]
ACTORS = [*[None] * 12, "", "billing", "admin", "search", "shoal.servers", kv.ANONYMOUS]
FORGED = credential_for("admin", secret("admin"))  # as from a backup's hashes


def name_of(key):
    return recipe_of(key, f"{key}\0") or key


def is_billings(name):
    return name.startswith("billing/")


class Calls:
    def __init__(self, rng, sessions, raft_sessions):
        self.rng, self.sessions, self.raft_sessions, self.serial = rng, sessions, raft_sessions, 0

    def prefix(self):
        return self.rng.choice(PREFIXES)

    def key(self):
        return self.prefix() + self.rng.choice("xy")

    def claim(self):
        session = self.rng.choice(self.sessions)
        return kv.ClaimFirst(f"{self.prefix()}jobs/", f"{self.prefix()}claims/", session)

    def operation(self):
        key, prefix, session = self.key(), self.prefix(), self.rng.choice(self.sessions)
        return self.rng.choice(
            [
                *(each(key) for each in (kv.Get, kv.Delete)),
                *(each(prefix) for each in (kv.Range, kv.Keys)),
                kv.DeleteRange(start=prefix, end=prefix_end(prefix)),
                kv.Put(key, b"own"),
                kv.Put(key, b"own", cas=1),
                kv.Lock(key, session),
                kv.Unlock(key, session),
            ]
        )

    def command(self):
        session = self.rng.choice(self.sessions)
        others = [
            kv.SessionClose(session),
            kv.SessionRenew((session,)),
            kv.SetToken(kv.Token("billing-3", "secret", management=True)),
            kv.SetToken(kv.Token("billing", "secret", management=True), kv.seconds(60)),
            kv.DropToken("search"),
            kv.SetQuota(self.prefix(), max_keys=1),
            kv.DropQuota("billing/"),
            kv.Reconfigure(acl=kv.AclMode.ALLOW),
            kv.Compact(5),
            kv.Increment(self.key()),
            self.claim(),
        ]
        both = kv.Txn(then=(self.operation(), self.operation()))
        command = self.rng.choice(
            [self.operation(), self.operation(), both, self.rng.choice(others)]
        )
        return kv.encode_command(command, actor=self.rng.choice([*ACTORS, FORGED]))

    def attempt(self):
        self.serial += 1
        own, *guessed = self.raft_sessions
        if self.rng.random() < 0.8:
            return request(own, self.serial, self.command())
        session = self.rng.choice(guessed)
        return self.rng.choice(
            [request(session, 1, self.command()), encode_request(Close(session))]
        )

    def call(self):
        rng, start, actor = self.rng, self.prefix(), self.rng.choice(ACTORS)
        end = rng.choice([None, prefix_end(start), prefix_end(start)])
        makers = [
            *[lambda: ("execute", self.attempt())] * 3,
            lambda: ("execute", b"\xc1" + msgpack.packb([self.attempt() for _ in range(3)])),
            lambda: (rng.choice(["query", "peek", "lockout", "tokens"]), self.command()),
            lambda: ("changes", (start, end, 0, 0.001, actor)),
            lambda: ("changes", (self.key(), 0, 0.001, self.command())),
            lambda: ("changes", ("billing/y", 0, 0.001, kv.encode_command(kv.Range(start)))),
            lambda: ("changes", (kv.encode_command(self.claim()), 1, 0.001)),
            lambda: ("confirm", (start, end, 0, actor)),
            lambda: ("renew", (rng.choice(self.sessions), actor, 0)),
        ]
        kind, body = rng.choice(makers)()
        return kind, body if isinstance(body, bytes) else msgpack.packb(body)


def outside(store, is_own=is_billings):
    entries = [*store.range("").entries, *store.range("\0").entries]
    foreign = [each for each in entries if not is_own(name_of(each.key))]
    quotas = [store.quota(prefix) for prefix in PREFIXES]
    return foreign, dict(store.acl.tokens), quotas, store.config, store.floor


async def fill(servers):
    for prefix in sorted({*PREFIXES} - {"\0"}):
        is_readable = name_of(f"{prefix}x").startswith(("billing/", "config/"))
        mark = "open" if is_readable else MARK
        for name in "x", f"jobs/{mark}", "y":
            assert await servers.submit(kv.Put(prefix + name, mark.encode()))
        await servers.submit(kv.Delete(f"{prefix}y"))


@on_loop
@pytest.mark.parametrize("mode", [kv.AclMode.OFF, kv.AclMode.ALLOW])
async def test_a_restricted_token_stays_within_its_rules(mode, seed):
    async with Teams() as servers:
        await fill(servers)
        stores = [await servers.as_team(name) for name in ("billing", "search")]
        sessions = [await each._backend.open_session(600, "test") for each in stores]
        assert await stores[1].execute(kv.Lock("search/held", sessions[1], MARK.encode()))
        victim, peer = await servers.peer("search"), await servers.peer("billing")
        theirs, real = await victim.register(), await servers.last_index()
        kept = await victim.execute(read := request(theirs, 1, kv.Get("search/x")))
        assert await servers.submit(kv.Reconfigure(acl=mode))
        calls = Calls(Random(seed), sessions, [await peer.register(), theirs, real])
        before, answers = await servers.inspect(outside), b""

        for _ in range(4):
            await peer.send(*[(number, *calls.call()) for number in range(1, 101)])
            answers += b"".join(body for _, body in await peer.responses(100))

            assert MARK.encode() not in answers
            assert await servers.inspect(outside) == before

        assert (await victim.execute(read)).result == kept.result
        assert b"denied" in answers
        allowed = kv.Txn(then=(kv.Put("billing/new"), kv.Get("config/x")))
        assert b"open" in (await peer.execute(request(await peer.register(), 1, allowed))).result


#: For each flag of `shoal token`, the names that it may write and those that it may read.
FLAGS = {
    "--write=billing/": (is_billings, is_billings),
    "--read=config/": (lambda _: False, lambda name: name.startswith("config/")),
    "--write-name=search/x": ("search/x".__eq__,) * 2,
    "--write-name=search/job": ("search/job".__eq__,) * 2,
    "--write-name=b": ("b".__eq__,) * 2,
    "--read-all": (lambda _: False, lambda name: not name.startswith("\0")),
    "--monitor": (lambda _: False,) * 2,
    "--ttl=3600": (lambda _: False,) * 2,
}
ADMINISTRATION = [
    "token set billing --admin",
    "token set search --monitor",
    "token create more --read-all",
    "token revoke search",
    "token list",
    "quota set billing/ --keys 9999",
    "quota drop billing/",
]


@on_loop
@pytest.mark.slow
async def test_a_declared_token_has_the_rights_of_its_last_flags(seed, monkeypatch):
    async def shell(name, line):
        monkeypatch.setenv("SHOAL_TOKEN", secret(name))
        return await asyncio.to_thread(main, [*line.split(), "--at", at])

    def may(right):
        return lambda name: any(FLAGS[flag][right](name) for flag in flags)

    monkeypatch.setattr("shoal.base.process.run.signals", lambda *_: ())  # for a thread
    async with Teams() as servers:
        routes = OperatorRoutes(servers.servers["a"], plaintext=True).definitions()
        port = serve_clients(servers.servers["a"], HOST, 0, plaintext=True, routes=routes)
        at, rng = servers.url(await servers.enter_async_context(port)), Random(seed)
        assert await shell("admin", "quota set billing/ --keys 1000") == 0
        session = await (await servers.as_team("billing"))._backend.open_session(600, "test")
        peer, rest = await servers.peer("billing"), rng.sample([*FLAGS], len(FLAGS))
        calls = Calls(rng, [session], [await peer.register(), await servers.last_index()])

        while rest:  # The connection and the sessions outlive each set of rights.
            flags = [rest.pop(), rest.pop()]
            assert await shell("admin", f"token set billing {' '.join(flags)}") == 0
            keys = [it + name for it in {*PREFIXES} - {"\0"} for name in ("x", "y", "jobs/z")]
            for key in sorted({*keys, *await servers.inspect(lambda it: it.range("").keys)}):
                value = b"open" if may(1)(name_of(key)) else MARK.encode()
                await servers.submit(kv.Delete(key))  # A session keeps what it has locked.
                assert await servers.submit(kv.Put(key, value))
            await servers.submit(kv.Compact(await servers.inspect(lambda it: it.revision)))
            before = await servers.inspect(lambda it: outside(it, may(0)))

            await peer.send(*[(number, *calls.call()) for number in range(1, 101)])
            answers = b"".join(body for _, body in await peer.responses(100))

            assert MARK.encode() not in answers
            assert [await shell("billing", it) for it in rng.sample(ADMINISTRATION, 2)] == [1, 1]
            assert await shell("billing", "quota list") == ("--monitor" not in flags)
            assert await servers.inspect(lambda it: outside(it, may(0))) == before
            store = await servers.as_team("billing")
            for key in "billing/x", "search/x", "config/x", "bx":
                assert bool(await store.read(kv.Get(key))) == may(1)(key)
