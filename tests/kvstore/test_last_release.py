"""This release and the last one replay a log to the same results, digests and snapshots."""

from collections import Counter
from functools import partial
from random import Random
from typing import get_type_hints

import attrs
import msgpack
import pytest

import kvstore as kv
from kvstore import replica as replica_module
from kvstore.acl.credentials import credential_for
from kvstore.codec.command_forms import COMMANDS
from kvstore.commands import unchecked_delete_range
from kvstore.state.state import State
from tests.support.released_packages import released

pytestmark = pytest.mark.slow

KEYS = ["a", "a/", "a/b", "a/b/c", "a/c", "a/d", "ab", "b/c", "b/d", "é/\U0001f40b", "\0x/y"]
PREFIXES = ["", "a", "a/", "a/b", "b/", "é", "\0x/"]
VALUES = [b"", b"7", b"-1", b"a longer value" * 9]
SESSIONS = ["s", "t", "u"]
ACTORS = [None, "root", "root", "alice", "bob"]
LEVEL_5 = [kv.Reconfigure(depth_max=2), kv.SetToken(kv.Token("alice"), ttl=kv.seconds(1))]
ODD = [None, True, 1.5, 0, -1, 2**63, 2**64 - 1, "", "\0", "x" * 5000, b"", b"\xc1", (), ((1,),)]


def durations(*numbers):
    return map(kv.Milliseconds, numbers)


class Commands:
    """Draws commands that often concern the same keys, sessions and recent revisions."""

    def __init__(self, rng, store):
        self.rng, self.store = rng, store

    def some(self, kind, *required, **options):
        """Choose a value for each required field, and for about a quarter of the others."""
        pick = self.rng.choice
        chosen = {name: pick(each) for name, each in options.items() if self.rng.random() < 0.25}
        return kind(*map(pick, required), **chosen)

    def several(self, draw, most=3):
        return tuple(draw() for _ in range(self.rng.randint(0, most)))

    def revisions(self):
        entry = self.store.get(self.rng.choice(KEYS))
        return [
            0,
            max(0, self.store.revision - self.rng.randint(-2, 9)),
            entry and entry.mod_revision,
        ]

    def check(self):
        operands = {"exists": [True, False], "value": VALUES, "version": [0, 1], "lock": SESSIONS}
        target = self.rng.choice(list(operands))
        key, prefix = self.rng.choice([(self.rng.choice(KEYS), None)] * 3 + [(None, "a/")])
        operator, operand = self.rng.choice(["=", "!=", "<"]), self.rng.choice(operands[target])
        return kv.Check(key, target, operator, operand, prefix=prefix)

    def read(self):
        some, past, both = self.some, self.revisions(), [True, False]
        page = {"limit": [1, 2], "after": KEYS, "revision": past}
        order = {"sort": ["mod", "value"], "descending": both, "keys_only": both}
        return self.rng.choice([
            some(kv.Get, KEYS, revision=past),
            some(kv.Range, PREFIXES, **page, **order, max_bytes=[40], include_deleted_since=past),
            some(kv.Range, [None], KEYS, [None, *KEYS], **page),
            some(kv.Count, PREFIXES, revision=past),
            some(kv.Keys, PREFIXES, **page),
        ])  # fmt: skip

    def write(self):
        some, yes = self.some, [True]
        bound = {"flags": [1], "owner": [None, *SESSIONS], "ttl": [None, *durations(500, 4000)]}
        condition = {"cas": self.revisions(), "if_version": [0, 1, 2], "want_previous": yes}
        return self.rng.choice([
            *[some(kv.Put, KEYS, VALUES, **bound)] * 6,
            some(kv.Put, KEYS, VALUES, **bound, **condition, force=yes, keep_value=yes),
            some(kv.Put, KEYS, VALUES, **condition),
            some(kv.Create, KEYS, VALUES, **bound, sequence=["counter", "revision"], width=[2]),
            some(kv.Delete, KEYS, **condition),
            some(unchecked_delete_range, PREFIXES, limit=[2], want_previous=yes),
            kv.Touch(self.several(lambda: self.rng.choice(KEYS))),
            *[some(kv.Lock, KEYS[:4], SESSIONS, value=VALUES)] * 2,
            *[some(kv.Unlock, KEYS[:4], SESSIONS, delete=yes)] * 2,
        ])  # fmt: skip

    def txn(self):
        def operation():
            return self.rng.choices([self.write, self.read, self.check, self.txn], [9, 3, 1, 1])[
                0
            ]()

        branches = self.several(operation, 4), self.several(operation, 2)
        return kv.Txn(self.several(self.check, 1), *branches, self.rng.random() < 0.2)

    def upkeep(self):
        some, bindings = self.some, [("node:a",), ("node:b",)]
        session = {"on_end": ["delete"], "lock_delay": [0, *durations(900)], "bindings": bindings}
        return self.rng.choice([
            *[some(kv.SessionOpen, SESSIONS, [None, *durations(1, 3000, 9000)], **session)] * 6,
            kv.SessionRenew(tuple(self.rng.sample(SESSIONS, 2))),
            some(kv.SessionClose, SESSIONS),
            some(kv.Invalidate, bindings),
            some(kv.Increment, KEYS, by=[-3, 2**62]),
            some(kv.ClaimFirst, PREFIXES, ["claims/"], SESSIONS),
            some(kv.Compact, [max(0, self.store.revision - 20)]),
            some(kv.SetQuota, PREFIXES[1:], max_keys=[4], max_bytes=[300]),
            some(kv.DropQuota, PREFIXES),
            self.rng.choice([kv.Tick(), kv.Rebase(), kv.Noop()]),
        ])  # fmt: skip

    def administration(self):
        def rule():
            return self.some(kv.Rule, ["key"], PREFIXES[:-1], list(kv.Level), [True, True, False])

        def config(**changes):
            return attrs.evolve(self.store.config, **changes)

        some, rules, names = self.some, [self.several(rule)], ["p", "q"]
        links = {"policies": [("p",), ("p", "q")], "roles": [("r",)]}
        expires = [self.store.clock + 2000]
        history = {"history_changes": [5, 50], "history_age": [None, *durations(2000)]}
        return self.rng.choice([
            *[kv.SetPolicy(some(kv.Policy, names, rules))] * 2,
            some(kv.DropPolicy, names),
            kv.SetRole(kv.Role("r", ("q",))),
            kv.DropRole("r"),
            *[kv.SetToken(some(kv.Token, ACTORS[3:], **links, rules=rules, expires=expires))] * 3,
            some(kv.DropToken, ACTORS[3:]),
            self.rng.choice(LEVEL_5),
            kv.Configure(config(acl=self.rng.choice(list(kv.AclMode)))),
            kv.Configure(some(config, **history, history_bytes=[None, 900], soft_quotas=[True])),
        ])  # fmt: skip

    def encoded(self, draw=None):
        """Return a command's bytes. An eighth of them are damaged."""
        kinds = [self.write, self.read, self.check, self.txn, self.upkeep, self.administration]
        draw = draw or self.rng.choices(kinds, [16, 5, 1, 8, 10, 4])[0]
        actor = self.rng.choice(ACTORS) if self.rng.random() < 0.97 else credential_for("root", "")
        data = kv.encode_command(draw(), actor=actor)
        return damaged(data, self.rng) if self.rng.random() < 1 / 8 else data


def damaged(data, rng):
    at, fields = rng.randrange(len(data)), msgpack.unpackb(data)
    place = rng.randrange(len(fields) + 1)
    return rng.choice([
        data[:at],
        data + b"\0",
        data[:at] + rng.randbytes(1) + data[at + 1 :],
        msgpack.packb(fields[:place]),
        *[msgpack.packb([*fields[:place], rng.choice(ODD), *fields[place + 1 :]])] * 4,
    ])  # fmt: skip


def plain(value):
    """Return `value` without the classes of either release."""
    if attrs.has(type(value)):
        added = attrs.filters.exclude(attrs.fields(kv.WatchBatch).reason)
        return type(value).__name__, plain(attrs.astuple(value, recurse=False, filter=added))
    return [*map(plain, value)] if isinstance(value, tuple | list) else value


class Pair:
    """A replica of each release, with a watch of all keys."""

    def __init__(self, old):
        self.sides = [(kv, kv.Replica()), (old, old.Replica())]
        self.store = self.sides[0][1].store
        self.call("apply", 1, kv.encode_command(kv.SetToken(kv.Token("root", management=True))), 0)
        self.watch()

    def watch(self):
        for api, replica in self.sides:
            if not len(replica.watches):
                replica.watches.watch(api.WatchSpec(prefix="", actor=api.UNRESTRICTED), 0)

    def call(self, method, *arguments):
        ours, theirs = (getattr(replica, method)(*arguments) for _, replica in self.sides)
        assert ours == theirs, (method, arguments)
        return ours

    def compare_watches(self):
        ours, theirs = (plain([*replica.watches.drain(0)]) for _, replica in self.sides)
        assert ours == theirs
        self.watch()


@pytest.fixture
def old(monkeypatch, seed):
    """The last release. For odd seeds, small results are too large, and deletions are deferred."""
    old = released("kvstore", "replica", "state.state")
    # Its annotations name its own classes, not those in `sys.modules`.
    hints = partial(get_type_hints, globalns=vars(old.commands))
    monkeypatch.setattr(old.applying.mistakes, "get_type_hints", hints)
    if seed % 2:
        for module, state in (replica_module, State), (old.replica, old.state.state.State):
            monkeypatch.setattr(module, "MESSAGE_SIZE_MAX", 150)
            monkeypatch.setattr(state, "slice_size", 2)
    return old


def test_replicas_agree_on_random_and_damaged_commands(old, seed):
    rng, pair, index, now = Random(seed), Pair(old), 1, 0.0
    commands, kinds, outcomes = Commands(rng, pair.store), set(), Counter()
    for _ in range(2500):
        index, now = index + rng.choice([1, 1, 1, 3]), now + rng.choice([0, 0, 0.0007, 0.301])
        deadline, chance = pair.call("next_deadline"), rng.random()
        if deadline is not None and deadline <= now and chance < 0.7:
            pair.call("expire", index, now)
        elif chance > 0.998:
            pair.call("backup_restored", index := index + 2**32, now)
        else:
            result = kv.decode_result(pair.call("apply", index, data := commands.encoded(), now))
            kinds.add(type(kv.read_command(data)[0]))
            outcomes[type(result)] += 1
        pair.call("query", commands.encoded(commands.read if chance < 0.9 else commands.txn))
        if rng.random() < 0.05:
            pair.compare_watches()
            pair.call("state_digest")
        if rng.random() < 0.01:
            pair.call("restore", pair.call("snapshot"), now)
    pair.call("snapshot")

    assert kinds >= COMMANDS.keys()
    for kind in kv.PutOk, kv.TxnOk, kv.LockOk, kv.TxnFailed, kv.Denied, kv.Unsupported:
        assert outcomes[kind], kind


def test_stores_agree_on_random_and_damaged_commands(old, seed):
    rng, apis = Random(seed), (kv, old)
    stores = [api.Store(api.Config(feature_level=4, counted_from=seed % 3)) for api in apis]
    commands = Commands(rng, stores[0])
    for api, store in zip(apis, stores, strict=True):
        store.apply(api.SetToken(api.Token("root", management=True)))
        store.sliced = True
    for index in range(2, 1500):
        data, answer_max, seen = commands.encoded(), rng.choice([None, None, 100]), []
        for api, store in zip(apis, stores, strict=True):
            command, _, actor = api.read_command(data)
            options = {"now": 70 * index, "actor": actor, "answer_max": answer_max}
            applied = store.apply(command, index=index, **options)
            seen.append([api.encode_result(applied.result), applied.changed, plain(applied.events)])
            if index % 100 == 99:
                seen[-1] += store.digest(), b"".join(api.SnapshotWriter(store.view()))

        assert seen[0] == seen[1], data


@pytest.mark.parametrize(("index", "now"), [(2**63, 0), (5.0, 0), (5, 2.0**62), (5, float("inf"))])
def test_replicas_raise_the_same_error_for_an_impossible_entry(index, now):
    errors = []
    for api in kv, released("kvstore", "replica", "state.state"):
        with pytest.raises((ValueError, TypeError, OverflowError)) as raised:
            api.Replica().apply(index, kv.encode_command(kv.Put("a")), now)
        errors.append(repr(raised.value))

    assert errors[0] == errors[1]
