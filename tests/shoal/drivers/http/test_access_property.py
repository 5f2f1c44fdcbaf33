"""No sequence of a restricted token's calls reads or changes anything outside its rules."""

from random import Random

import msgpack
import pytest

import kvstore as kv
from kvstore.acl.credentials import credential_for, recipe_of
from kvstore.keys import prefix_end
from raft.sessions import Close, encode_request
from tests.support.http_clients import on_loop
from tests.support.token_servers import Teams, request, secret

pytestmark = pytest.mark.real_time

#: Only the keys that the token may not read have this in their values and in their last part.
MARK = "MARK"
PREFIXES = [
    *(f"{team}/" for team in ("billing", "billing", "billing-2", "config", "search")),
    *(f"\0shoal/lock/{team}%2Fjob/" for team in ("billing", "config", "search")),
    *("", "b", "\0", "\0shoal/", "\0shoal/lock/"),
]
ACTORS = [*[None] * 12, "", "billing", "admin", "search", "shoal.servers", kv.ANONYMOUS]
FORGED = credential_for("admin", secret("admin"))  # as from a backup's hashes


def owner(key):
    return (recipe_of(key, f"{key}\0") or key).partition("/")[0]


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
            kv.DropToken("search"),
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


def outside(store):
    entries = [*store.range("").entries, *store.range("\0").entries]
    foreign = [each for each in entries if owner(each.key) != "billing"]
    return foreign, dict(store.acl.tokens), store.config, store.floor


async def fill(servers):
    for prefix in sorted({*PREFIXES} - {"\0"}):
        is_readable = owner(f"{prefix}x") in ("billing", "config")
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
