"""A command with a credential has exactly its token's rules, in every mode."""

from random import Random
from urllib.parse import quote

import attrs
import msgpack
import pytest

import kvstore as kv
from kvstore import replica_access
from kvstore.acl.credentials import credential_for, recipe_of, stored_hash
from kvstore.codec.codec import with_credential
from kvstore.keys import prefix_end
from kvstore.replica_queries import readable_part
from tests.kvstore.comparing import plain
from tests.kvstore.replicas import Driven, at_level

RULES = kv.parse_rules('key_prefix "a/" { policy = "write" } key_prefix "r/" { policy = "read" }')
TEAM, ADMIN, READER = (credential_for(name, f"{name}'s") for name in ("team", "admin", "reader"))
TTL = kv.seconds(900)
OWN, READABLE, FOREIGN = (f"\0shoal/lock/{name}%2Fx/" for name in "arb")


def token(name, **fields):
    return kv.SetToken(kv.Token(name, kv.hash_secret(f"{name}'s"), **fields))


def shared(*commands, mode=kv.AclMode.OFF):
    tokens = token("team", rules=RULES), token("reader", rules=RULES[1:])
    admin = kv.SetToken(kv.Token("admin", "admin's", management=True))
    return at_level(5, *tokens, admin, *commands, kv.Reconfigure(acl=mode))


# --- secrets


def test_a_credential_is_no_name_and_shows_no_secret():
    assert TEAM == credential_for("team", "team's") != credential_for("team", "other")
    assert len({TEAM, "team"}) == 2
    assert repr(TEAM) == "Credential(accessor='team')"
    with pytest.raises(ValueError, match="32 bytes"):
        kv.Credential("team", "team's")


def test_a_secret_is_resolved_and_its_hash_is_not():
    acl = Driven().install(shared()).store.acl

    assert (acl.credential("team's"), acl.credential("admin's")) == (TEAM, ADMIN)
    assert (acl.resolve("team's"), acl.resolve("")) == ("team", kv.ANONYMOUS)
    for secret in "", "\ud800", kv.hash_secret("team's"), kv.hash_secret("admin's"):
        assert acl.credential(secret) is None


@pytest.mark.parametrize("secret", ["team's", kv.hash_secret("admin's")])
def test_two_tokens_cannot_share_a_secret_in_different_forms(secret):
    assert "another token" in str(shared().write(kv.SetToken(kv.Token("twin", secret))))


def test_a_token_can_be_stored_again_with_its_hash():
    replica = shared()
    old = replica.store.acl.tokens["admin"]

    assert replica.write(kv.SetToken(attrs.evolve(old, secret=stored_hash(old.secret))))
    assert replica.store.acl.credential("admin's") == ADMIN
    assert replica.write(kv.DropToken("team"), actor=ADMIN)


@pytest.mark.parametrize(
    "end",
    [
        kv.DropToken("team"),
        kv.SetToken(kv.Token("team", "new", rules=RULES)),
        kv.SetToken(kv.Token("team", rules=RULES)),
        token("team", rules=RULES, expires=0),
    ],
)
def test_an_invalid_credential_has_no_permission(end):
    replica = shared()
    assert replica.write(kv.SessionOpen("s", TTL), actor=TEAM)
    replica.write(end)

    for command in kv.Put("a/x"), kv.SessionRenew(("s",)), kv.Noop(), kv.Txn(), kv.Get("a/x"):
        assert replica.write(command, actor=TEAM).operation == "authenticate"
        assert replica.read(command, TEAM).operation == "authenticate"
    assert replica_access.identify(replica, "team's") is None
    cause = replica.store.acl.explain(TEAM, "put", "a/x", now=replica.store.clock).cause
    has_expired = type(end) is kv.SetToken and end.token.expires == 0
    assert cause.name == ("TOKEN_EXPIRED" if has_expired else "TOKEN_UNKNOWN")


@pytest.mark.parametrize("command", [kv.Put("a/x"), kv.Get("a/x"), kv.Put("r/x")])
def test_the_next_command_inherits_no_permission_from_a_credential(command):
    replica = shared(mode=kv.AclMode.DENY)

    for run in replica.read, replica.write:
        run(command, actor=ADMIN)
        assert replica.write(kv.Put("a/x")).code == "denied"
        assert replica.write(kv.Put("a/x"), actor="reader").code == "denied"


@pytest.mark.parametrize("value", [None, b"1", b"text"])
@pytest.mark.parametrize(("key", "operation"), [("r/x", "put"), ("b/x", "get")])
def test_a_denied_increment_neither_changes_nor_reveals_the_value(key, operation, value):
    replica = shared(*[kv.Put(key, value)] * (value is not None))
    before = replica.store.get(key)

    assert replica.write(kv.Increment(key), actor=TEAM).operation == operation
    assert replica.store.get(key) == before


@pytest.mark.parametrize("mode", kv.AclMode)
def test_a_credential_has_its_rules_in_every_mode(mode):
    replica = shared(mode=mode)

    assert replica.write(kv.Put("a/x"), actor=TEAM)
    assert replica.read(kv.Get("r/x"), TEAM)
    assert "key write on 'r/x' is denied" in str(replica.write(kv.Put("r/x"), actor=TEAM))
    assert replica.read(kv.Get("b/x"), TEAM).code == "denied"
    assert replica.write(kv.Compact(1), actor=TEAM).code == "denied"
    assert bool(replica.write(kv.Put("b/x"), actor="team")) is (mode is not kv.AclMode.DENY)
    assert replica.store.acl.explain(TEAM, "put", "b/x").allowed is False


# --- the encoding


@pytest.mark.parametrize("command", [kv.Put("a/x"), kv.Tick(), kv.Configure(kv.Config())])
def test_below_level_5_a_credential_is_refused_as_by_a_release_without_them(command):
    replica, data = at_level(4, token("team", rules=RULES)), kv.encode_command(command, actor=TEAM)
    refusal = kv.Unsupported(f"command {msgpack.unpackb(data)[1]}", "this release cannot read it")

    assert replica.write(data) == replica.read(command, TEAM) == refusal
    assert kv.Store().apply(command, actor=TEAM).result.code == "unsupported"


def test_only_a_log_is_decoded_with_credentials():
    data = kv.encode_command(kv.Get("a"), now=5, actor=TEAM)

    assert data.hex() == f"95010905c424{TEAM.digest.hex()}7465616da161"
    assert kv.read_entry(data) == (kv.Get("a"), 5, TEAM)
    assert type(kv.read_command(data)[0]) is kv.Unknown
    with pytest.raises(kv.DecodeError):
        kv.decode_command(data)


@pytest.mark.parametrize("actor", [b"", bytes(32), bytes(32) + b"\xff", bytes(300)])
def test_a_damaged_credential_runs_nothing(actor):
    assert shared().write(msgpack.packb((1, 1, None, actor, "b/x"))).code == "unsupported"


@pytest.mark.parametrize("now", [None, 7])
@pytest.mark.parametrize("actor", [None, "admin"])
@pytest.mark.parametrize("command", [kv.Noop(), kv.Txn(then=(kv.Put("a", bytes(5000)),))])
def test_a_server_replaces_the_actor_of_encoded_bytes(command, actor, now):
    stamped, named = with_credential(kv.encode_command(command, now=now, actor=actor), TEAM)

    assert (stamped, named) == (kv.encode_command(command, now=now, actor=TEAM), actor)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1ext",
        b"\x94\x01\x01",
        b"\x93\x01\x01\xc0\xc0",
        *map(msgpack.packb, [(1, 1, None), (2, 1, None, None), (1, 1, (), None)]),
        msgpack.packb((1, 1, None, "long" * 500)),
    ],
)
def test_other_bytes_get_no_credential(data):
    with pytest.raises(kv.DecodeError):
        with_credential(data, TEAM)


# --- recipes


@pytest.mark.parametrize(
    ("prefix", "name"),
    [
        ("\0shoal/lock/a%2Fx/", "a/x"),
        ("\0shoal/barrier/%C3%A9_.~-/parties/", "é_.~-"),
        ("\0shoal/lock/a%2Fx", None),
        ("\0shoal/lock/a%2fx/", None),
        ("\0shoal/lock/%61/", None),
        ("\0shoal/lock/%FF/", None),
        ("\0shoal/lock/é/", None),
        ("\0shoal/lock/%00a/", None),
        ("\0shoal/lock/#abc/", None),
        ("\0shoal/lock-key/a/", None),
        ("\0shoal/limits/", None),
    ],
)
def test_a_recipe_has_one_spelling(prefix, name):
    assert recipe_of(prefix, prefix_end(prefix)) == name
    assert recipe_of(prefix, None) is recipe_of(prefix, "\0shoal0") is None


def test_each_character_has_the_spelling_that_clients_use():
    for character in map(chr, range(1, 300)):
        escaped = "".join(f"%{byte:02X}" for byte in character.encode())
        for spelling in character, escaped:
            prefix = f"\0shoal/lock/{spelling}/"
            expected = character if spelling == quote(character, safe="") else None
            assert recipe_of(prefix, prefix_end(prefix)) == expected


def test_a_recipes_keys_need_the_permission_of_its_name():
    replica = shared()

    for prefix, may_read, may_write in (OWN, 1, 1), (READABLE, 1, 0), (FOREIGN, 0, 0):
        assert replica.write(kv.Put(f"{prefix}1"), actor=ADMIN)
        for read in kv.Get(f"{prefix}1"), kv.Range(prefix), kv.Txn((kv.Check(prefix=prefix),)):
            assert bool(replica.read(read, TEAM)) == may_read
        for write in kv.Put(f"{prefix}2"), kv.DeleteRange(prefix):
            assert bool(replica.write(write, actor=TEAM)) == may_write
    assert "key write on 'r/x'" in str(replica.write(kv.Put(f"{READABLE}1"), actor=TEAM))
    assert "operator write" in str(replica.read(kv.Range("\0shoal/lock/"), TEAM))


def test_a_name_gets_no_recipes_permission():
    assert shared(mode=kv.AclMode.DENY).write(kv.Put(f"{OWN}1"), actor="team").code == "denied"


def test_a_writer_can_revoke_another_tokens_ticket():
    replica, ticket = shared(), f"{OWN}1"
    for command in kv.SessionOpen("theirs"), kv.Put(ticket, owner="theirs"):
        assert replica.write(command, actor=ADMIN)
    assert replica.write(kv.Lock("a/x", "theirs"), actor=ADMIN)

    mark = kv.Put(ticket, flags=1, keep_value=True, force=True)
    told = replica.write(kv.Txn(then=(mark, kv.Unlock("a/x", "theirs"))), actor=TEAM)

    assert told.results[0].entry.owner == "theirs"
    assert replica.write(kv.Delete(ticket), actor=TEAM).count == 1


# --- sessions


def test_a_session_belongs_to_the_token_that_has_opened_it():
    replica = shared(token("other", rules=RULES), kv.Put("a/jobs/1"))
    claimed = (("x", "y"), ("shoal.token", "other"))
    opened = replica.write(kv.SessionOpen("s", TTL, meta=claimed), actor=TEAM)
    assert opened.session.meta == (("shoal.token", "team"), ("x", "y"))

    for command in (
        kv.SessionRenew(("none", "s")),
        kv.Put("a/1", owner="s"),
        kv.Create("a/2", owner="s"),
        kv.Lock("a/3", "s"),
        kv.ClaimFirst("a/jobs/", "a/claims/", "s"),
        kv.SessionClose("s"),
    ):
        assert replica.write(command, actor=credential_for("other", "other's")).code == "denied"
        assert replica.write(command, actor=TEAM)


@pytest.mark.parametrize(
    ("actor", "command", "reason"),
    [
        (READER, kv.SessionOpen(ttl=TTL), "any write permission"),
        (TEAM, kv.SessionOpen(), "without a TTL"),
        (TEAM, kv.SessionOpen("00000000000000ff", TTL), "an ID like the store's"),
        (TEAM, kv.SessionOpen("restored:s", TTL), "an ID like the store's"),
        (TEAM, kv.SessionOpen(ttl=TTL, bindings=("node:n",)), "session write on 'n'"),
        (TEAM, kv.SessionOpen(ttl=TTL, bindings=(f"node:{OWN}",)), "operator write"),
    ],
)
def test_any_other_session_needs_a_rule(actor, command, reason):
    replica = shared()

    assert reason in str(replica.write(command, actor=actor))
    assert replica.write(command, actor=ADMIN)


def test_the_tokens_name_counts_against_the_limit_of_meta():
    command = kv.SessionOpen(ttl=TTL, meta=(("x", "y"),) * 64)

    assert shared().write(command, actor=TEAM).code == "too_large"


# --- ranges


def test_a_range_of_which_nothing_is_readable_is_refused():
    replica = shared(kv.Put("b/x"), kv.Put("r/x"))

    for read in kv.Range("b/"), kv.Count(start="b", end="r/"), kv.Keys("c"):
        assert "key read on" in str(replica.read(read, TEAM))
    found = replica.read(kv.Range(""), TEAM)
    assert (found.keys, found.filtered) == (("r/x",), False)


def test_an_empty_range_gives_the_revision_and_reveals_no_directory():
    replica = shared(kv.Put("b/x/1"), kv.Put("r/x"))

    first, second = (replica.read(kv.Count(start=it, end=it), TEAM) for it in ("b/x/1", "b/y/1"))

    assert first == second
    assert first.revision == replica.store.applied_index


# --- administrators


@pytest.mark.parametrize("command", [kv.DropToken("admin"), token("admin", management=True)])
def test_a_token_cannot_replace_or_drop_itself(command):
    replica = shared(token("second", management=True))

    assert "itself" in str(replica.write(command, actor=ADMIN))
    assert replica.write(command, actor=credential_for("second", "second's"))


def test_an_administrator_with_a_secret_stays_while_access_control_is_off():
    policy = kv.SetPolicy(kv.Policy("p", kv.parse_rules('acl = "write"')))
    root = kv.SetToken(kv.Token("root", management=True))
    replica = at_level(5, policy, root, token("admin", policies=("p",)))

    assert "no token could administer" in str(replica.write(kv.DropPolicy("p"), actor=ADMIN))
    assert replica.write(token("second", management=True), actor=ADMIN)
    assert replica.write(kv.DropPolicy("p"), actor=ADMIN)


@pytest.mark.parametrize("level", [1, 5])
def test_only_reconfigure_lets_a_credential_switch_access_control_off(level):
    replica = shared(mode=kv.AclMode.DENY)
    command = kv.Configure(kv.Config(feature_level=level), opens=True)

    assert replica.write(command, actor=TEAM).code == "denied"
    assert "use `Reconfigure`" in str(replica.write(command, actor=ADMIN))
    assert replica.write(kv.Reconfigure(acl=kv.AclMode.OFF), actor=ADMIN)


def test_a_configure_keeps_its_credential_while_access_control_is_off():
    command, store = kv.Configure(kv.Config(feature_level=5)), kv.Store(kv.Config(feature_level=5))
    store.apply(token("team", rules=RULES))

    assert shared().write(command, actor=TEAM).code == "denied"
    assert store.apply(command, actor=TEAM).result.code == "denied"


# --- watches


def watched(replica, actor, **selection):
    replica.watches.watch(kv.WatchSpec(**selection, actor=actor), 0.0)
    for key in "a/x", "b/x", f"{READABLE}1", f"{FOREIGN}1":
        replica.write(kv.Put(key, force=True))
    (batch,) = replica.watches.drain(0.0)
    return batch.reason or [event.key for event in batch.events]


def test_a_watch_has_the_credentials_rules():
    assert watched(shared(), TEAM, prefix="") == ["a/x"]
    assert watched(shared(), TEAM, prefix=READABLE) == [f"{READABLE}1"]
    assert "key read on 'b/'" in watched(shared(), TEAM, prefix="b/")
    assert "key read on 'b/x'" in watched(shared(), TEAM, prefix=FOREIGN)
    assert "operator write" in watched(shared(), TEAM, start=READABLE)
    assert "revoked" in watched(shared(kv.DropToken("team")), TEAM, prefix="a/")


def test_an_operators_watch_has_all_hidden_keys():
    operator = token("team", rules=(*RULES, *kv.parse_rules('operator = "write"')))

    assert watched(shared(operator), TEAM, start="\0") == ["a/x", f"{READABLE}1", f"{FOREIGN}1"]


def test_a_blocking_query_waits_only_for_what_it_may_read():
    replica = shared()
    for key in "a/x", "b/x":
        replica.watches.wait(kv.Get(key), replica.store.applied_index, 0.0, actor=TEAM)

    assert [done.result.code for done in replica.watches.drain(0.0)] == ["denied"]
    replica.write(kv.Put("a/x", b"1"))
    assert [done.result.entry.value for done in replica.watches.drain(0.0)] == [b"1"]


# --- a server's questions


@pytest.mark.parametrize(
    ("level", "commands", "expected"),
    [
        (4, [token("team")], False),
        (5, [kv.SetToken(kv.Token("root"))], False),
        (5, [token("team"), kv.DropToken("team")], False),
        (5, [token("team")], True),
        (5, [kv.Reconfigure(acl=kv.AclMode.ALLOW)], True),
    ],
)
def test_a_secret_or_a_mode_gives_a_store_access_control(level, commands, expected):
    replica = at_level(level, *commands)

    assert replica_access.has_access_control(replica) is expected
    assert replica_access.verifies_credentials(replica) is (level == 5)


def test_a_server_learns_what_the_store_would_decide():
    replica, stranger = shared(), credential_for("team", "wrong")
    actors = ADMIN, TEAM, READER, stranger
    claim = kv.ClaimFirst("a/jobs/", "a/claims/", "s")

    def allowed(check, *arguments):
        return [check(replica, actor, *arguments) is None for actor in actors]

    assert replica_access.identify(replica, "team's") == TEAM
    assert replica_access.identify(at_level(4, token("team")), "team's") is None
    assert [replica_access.may_write(replica, it) for it in actors] == [True, True, False, False]
    administers = [
        replica_access.has_permission(replica, it, "acl", kv.Level.WRITE) for it in actors
    ]
    assert administers == [True, False, False, False]
    assert [replica_access.is_valid(replica, it) for it in actors] == [True, True, True, False]
    assert allowed(replica_access.read_refusal, "r/", "r0") == [True, True, True, False]
    assert allowed(replica_access.read_refusal, "b", "b") == [True, True, True, False]
    assert allowed(replica_access.read_refusal, OWN, f"{OWN}9") == [True, True, False, False]
    assert allowed(replica_access.claim_refusal, claim) == [True, True, False, False]


# --- any sequence of commands

KEYS = ["a/x", "a/q/1", "a/q/", "a/", "a", "a0", "b/x", "b/q/1", "b/", "r/x", "", "\0", "\0shoal/"]
KEYS += ["\0shoal/limits/source"] + [
    f"\0shoal/{kind}/{name}{rest}"
    for kind in ("lock", "lock-key")
    for name in ("a%2Fx", "b%2Fx", "a%2fx", "r%2Fx")
    for rest in ("/", "/1", "0")
]
SESSIONS = "mine", "theirs", "none"


def random_operation(rng, depth=0):
    pick = rng.choice
    key, session = pick(KEYS), pick(SESSIONS)
    span = pick([{"prefix": key or "a"}, {"start": key, "end": pick([None, *KEYS])}])
    if depth < 3 and rng.random() < 0.25:
        branches = [[random_operation(rng, depth + 1) for _ in range(pick(range(3)))] for _ in "12"]
        return kv.Txn(pick([(), (kv.Check(key),), (kv.Check(**span),)]), *map(tuple, branches))
    owner, past = pick([None, session]), pick([None, rng.randrange(60)])
    return pick(
        [
            kv.Put(key, b"v", cas=pick([None, 1]), owner=owner, want_previous=True),
            kv.Create(key, owner=owner, sequence=pick([None, "counter", "revision"])),
            kv.Delete(key, want_previous=True),
            kv.DeleteRange(**span, want_previous=True),
            kv.Touch((key, pick(KEYS))),
            kv.Lock(key, session),
            kv.Unlock(key, session, delete=True),
            kv.Check(key, "value", "=", b""),
            kv.Check(None, "value", "=", b"", **span),
            kv.Get(key, past),
            kv.Count(**span, revision=past),
            kv.Keys(key, after=pick([None, *KEYS])),
            kv.Range(**span, after=pick([None, *KEYS]), descending=pick([False, True])),
            kv.Range(**span, include_deleted_since=past, limit=1),
        ]
    )


OTHERS = [
    kv.SessionOpen("mine", TTL, meta=(("shoal.token", "admin"),)),
    *(kv.Invalidate(("node:n",)), kv.Compact(5), kv.SetQuota("b/", 1), kv.DropQuota("r/")),
    *(kv.Noop(), kv.Tick(), kv.Rebase(), token("team", management=True), kv.DropToken("admin")),
    *(kv.SetPolicy(kv.Policy("p")), kv.DropPolicy("p"), kv.SetRole(kv.Role("r")), kv.DropRole("r")),
    *(
        kv.Configure(kv.Config()),
        kv.Configure(kv.Config(), opens=True),
        kv.Reconfigure(depth_max=2),
    ),
]


def random_command(rng):
    if rng.random() < 0.7:
        return random_operation(rng)
    key, session = rng.choice(KEYS), rng.choice(SESSIONS)
    own = [kv.Increment(key), kv.ClaimFirst(key, rng.choice(KEYS), session)]
    return rng.choice([*OTHERS, *own, kv.SessionRenew(("mine", session)), kv.SessionClose(session)])


def foreign_state(replica):
    store = replica.store
    entries = store.range(start="\0").entries
    tables = [dict(table) for table in store.acl.tables]
    session = (
        store.session("theirs"),
        store.session_keys("theirs"),
        store.session_deadline("theirs"),
    )
    others = [entry for entry in entries if not entry.key.startswith(("a/", OWN))]
    return others, tables, session, store.config, store.floor, store.quota("b/"), store.quota("r/")


def store_with(mode, value, keys):
    """The stores of one test differ only in what the team may not read."""
    common = kv.SetPolicy(kv.Policy("p")), kv.SetRole(kv.Role("r")), kv.SetQuota("r/", 99)
    replica = shared(*common, mode=mode)
    replica.write(kv.SessionOpen("theirs", TTL, bindings=("node:n",)), actor=ADMIN)
    for key in KEYS:
        is_readable = key.startswith(("a/", "r/", OWN, READABLE))
        put = kv.Put(key, b"1" if is_readable else value, ttl=TTL)
        replica.write(put if is_readable or key in keys else kv.Noop(), actor=ADMIN)
    replica.write(kv.Create("b/", sequence="counter") if "b/" in keys else kv.Noop(), actor=ADMIN)
    replica.write(kv.Put("z"), actor=ADMIN)
    replica.write(kv.Put("\0shoal/z"), actor=ADMIN)
    return replica


@pytest.mark.slow
def test_no_sequence_of_commands_reads_or_changes_anything_outside_the_rules(seed):
    rng, mode = Random(seed), kv.AclMode(seed % 3)
    first, second = store_with(mode, b"secret", KEYS), store_with(mode, b"other", KEYS[::3])
    before, passed = foreign_state(first), 0
    for number in range(1000):
        command, now = random_command(rng), number / 100
        actor = rng.choice([TEAM] * 9 + [credential_for("team", "old")])
        revision = first.store.revision

        answers = [
            (it.read(command, actor), it.write(command, now, actor)) for it in (first, second)
        ]

        assert plain(answers[0]) == plain(answers[1]), command
        assert foreign_state(first) == before, command
        assert actor is TEAM or first.store.revision == revision, command
        passed += bool(answers[0][1])
        if number % 250 == 0:
            second = Driven().install(second)
    assert passed > 60


def test_a_port_finds_a_token_by_its_name_or_its_secret():
    replica = shared()

    assert replica_access.find_token(replica, "team").rules == RULES
    assert replica_access.find_token(replica, "other") is None
    assert [replica_access.has_secret(replica, it) for it in ("team's", "team")] == [True, False]


def test_the_readable_part_of_a_range_is_0_only_for_all_of_it():
    replica, revoked = shared(), credential_for("gone", "gone's")
    parts = [readable_part(replica, it, "", None) for it in (ADMIN, TEAM, READER, revoked)]

    assert (parts[0], len({*parts})) == (0, 4)
    assert readable_part(replica, TEAM, "a/", "a0") == 0
