"""Tokens share compiled policies, and a filtered read costs about as much as a plain one."""

from random import Random

import attrs
import pytest

import kvstore as kv
from kvstore.acl import access, authorizer, compiled
from kvstore.acl.access import Acl
from kvstore.acl.authorizer import Authorizer
from tests.support.kvstore.work import lines_of
from tests.support.released_packages import released

DENY, READ, LIST, WRITE = kv.Level
ROOT = kv.Token("root", management=True)


def prefix(label, level=READ):
    return kv.Rule("key", label, level, prefix=True)


def guarded(*commands, mode=kv.AclMode.DENY):
    store = kv.Store(kv.Config(feature_level=4))
    for command in (*commands, kv.SetToken(ROOT)):
        assert store.apply(command).result
    assert store.apply(kv.Configure(attrs.evolve(store.config, acl=mode))).result
    return store


# --- compiling


@pytest.mark.parametrize(
    "grants",
    [
        lambda _: {"policies": ("shared",)},
        lambda _: {"roles": ("role",)},
        lambda name: {"policies": ("shared",), "rules": (prefix(name, WRITE),)},
        lambda name: {"policies": (name,), "roles": ("role",)},
    ],
    ids=["a policy", "a role", "a rule of its own", "a policy of its own"],
)
def test_a_request_does_not_compile_a_shared_policy(grants, monkeypatch):
    monkeypatch.setattr(access, "_AUTHORIZERS_MAX", 4)
    names = [f"host-{number}" for number in range(10)]

    def cost(rules):
        shared = kv.Policy("shared", tuple(prefix(f"s/{number:03}/") for number in range(rules)))
        store = guarded(
            kv.SetPolicy(shared),
            kv.SetRole(kv.Role("role", ("shared",))),
            *(kv.SetPolicy(kv.Policy(name, (prefix(name, WRITE),))) for name in names),
            *(kv.SetToken(kv.Token(name, **grants(name))) for name in names),
            kv.Put("s/001/port"),
        )

        def read(actors):
            for actor in actors:
                assert store.query(kv.Get("s/001/port"), actor=actor).entry
                assert store.query(kv.Range("s/"), actor=actor).count == 1

        read(names[:1])
        for unrelated in kv.SetToken(kv.Token("t")), kv.SetPolicy(kv.Policy("p")), kv.DropRole("r"):
            store.apply(unrelated, actor="root")
        return lines_of(lambda: read(names))

    assert cost(300) == cost(2)


@pytest.mark.parametrize(
    "change",
    [
        kv.SetPolicy(kv.Policy("p")),
        kv.DropPolicy("p"),
        kv.SetRole(kv.Role("r")),
        kv.DropRole("r"),
        kv.SetToken(kv.Token("t", rules=(prefix("b"),))),
        kv.SetToken(kv.Token("t", roles=("r",), rules=(prefix("a", DENY),))),
        kv.DropToken("t"),
    ],
)
def test_a_change_takes_effect_at_once(change):
    store = guarded(
        kv.SetPolicy(kv.Policy("p", (prefix("a"),))),
        kv.SetRole(kv.Role("r", ("p",))),
        kv.SetToken(kv.Token("t", roles=("r",), rules=(prefix("b"),))),
    )
    assert store.query(kv.Get("a"), actor="t").entry is None

    assert store.apply(change, actor="root").result

    assert store.query(kv.Get("a"), actor="t").code == "denied"


def test_dropped_tokens_and_policies_leave_no_compiled_rules():
    acl = Acl(kv.AclMode.DENY)
    acl.set_policy(kv.Policy("p", (prefix("a"),)))
    acl.set_token(kv.Token("t", policies=("p",), rules=(prefix("b"),)))
    acl.authorizer("t")

    acl.drop_token("t")
    acl.drop_policy("p")

    assert acl._compiled_policies == acl._compiled_tokens == acl._authorizers == {}


@pytest.mark.parametrize("rules", [(), (prefix("b"),)], ids=["no rules", "rules of its own"])
@pytest.mark.parametrize("change", [kv.DropToken("t"), kv.SetToken(kv.Token("t"))])
def test_a_dropped_or_replaced_token_frees_only_its_own_authorizer(change, rules):
    store = guarded(
        kv.SetPolicy(kv.Policy("p", (prefix("a"),))),
        kv.SetToken(kv.Token("t", policies=("p",), rules=rules)),
        kv.SetToken(kv.Token("other", policies=("p",), rules=(prefix("c"),))),
    )
    kept = [store.acl.authorizer(name) for name in ("root", "other")]
    store.acl.authorizer("t")

    assert store.apply(change, actor="root").result

    assert list(store.acl._authorizers.values()) == kept
    assert list(store.acl._compiled_tokens) == ["other"]


def test_a_token_keeps_its_rights_when_another_with_the_same_grants_is_dropped():
    store = guarded(
        kv.SetPolicy(kv.Policy("p", (prefix("a"),))),
        *(kv.SetToken(kv.Token(name, policies=("p",))) for name in "tu"),
    )
    assert store.acl.authorizer("t") is store.acl.authorizer("u")

    assert store.apply(kv.DropToken("t"), actor="root").result

    assert [store.acl.explain("u", "get", key).allowed for key in "ab"] == [True, False]


def test_a_replaced_policy_leaves_no_compiled_rules():
    acl = Acl(kv.AclMode.DENY)
    acl.set_policy(kv.Policy("p", (prefix("a"),)))
    acl.set_token(kv.Token("t", policies=("p",)))
    acl.authorizer("t")

    acl.set_policy(kv.Policy("p"))

    assert acl._compiled_policies == acl._authorizers == {}


def test_a_token_that_is_dropped_during_a_read_leaves_no_compiled_rules(monkeypatch):
    acl = Acl(kv.AclMode.DENY)
    acl.set_token(kv.Token("t", rules=(prefix("a"),)))

    def compile_after_the_drop(policies):
        acl.drop_token("t")
        return compiled.CompiledPolicies(policies)

    monkeypatch.setattr(access, "CompiledPolicies", compile_after_the_drop)

    assert acl.authorizer("t").allows_key("a", READ)
    assert acl._compiled_tokens == acl._authorizers == {}


def test_a_range_is_denied_if_any_part_of_it_is():
    # The first rule of "narrow" loses to that of "wide", and must not end the search.
    store = guarded(
        kv.SetPolicy(kv.Policy("wide", (prefix("a/", WRITE), prefix("a/1/", WRITE)))),
        kv.SetPolicy(kv.Policy("narrow", (prefix("a/1/", READ), prefix("a/2/", DENY)))),
        kv.SetToken(kv.Token("t", policies=("wide", "narrow"))),
        kv.Put("a/2/secret"),
    )

    assert store.apply(kv.DeleteRange("a/1/"), actor="t").ok
    assert store.apply(kv.DeleteRange("a/"), actor="t").result.code == "denied"
    assert store.get("a/2/secret")


def test_a_busy_token_with_many_policies_is_as_fast_as_with_one():
    def cost(size):
        rules = [prefix(f"{number:02}/") for number in range(20)]
        policies = [kv.Policy(str(at), tuple(rules[at : at + size])) for at in range(0, 20, size)]
        rights = Authorizer([compiled.CompiledPolicies([each]) for each in policies], allow=False)
        assert all(rights.allows_key(f"07/{number}", READ) for number in range(10))
        return lines_of(lambda: rights.allows_key("07/new", READ))

    assert cost(1) == cost(20)


def text(rng, letters="ab/\U0010ffff", least=0):
    return "".join(rng.choices(letters, k=rng.randint(least, 3)))


def random_rules(rng):
    """Return the arguments of some rules."""

    def rule():
        resource = rng.choice(["key", "key", "key", "service"])
        level = rng.choice(range(4) if resource == "key" else [0, 1, 3])
        intentions = None if resource == "key" else rng.choice([None, None, 0, 1, 3])
        return resource, text(rng), level, rng.random() < 0.7, intentions

    return [rule() for _ in range(rng.randrange(8))]


@pytest.mark.slow
def test_decisions_and_their_reasons_are_those_of_merged_policies(seed):
    """Release 1.5.0 merges them, and a reason is part of a replicated result."""
    rng, old = Random(seed), released("kvstore", "acl.access", release="1.5.0")
    for _ in range(50):
        names = rng.sample("pqrstuv", rng.randrange(8))  # One may have the token's name.
        rules, mode = {name: random_rules(rng) for name in [*names, ""]}, rng.choice([1, 2])
        both = []
        for it in kv, old:
            made = {name: tuple(it.Rule(*rule) for rule in each) for name, each in rules.items()}
            acl = it.acl.access.Acl(it.AclMode(mode))
            for name in names:
                acl.set_policy(it.Policy(name, made[name]))
            acl.set_token(it.Token("t", policies=tuple(names), rules=made[""]))
            both.append(acl)
        for _ in range(30):
            both[0].set_mode(both[0].mode)  # A busy authorizer would merge its policies.
            label, end, level = text(rng), rng.choice([None, text(rng)]), rng.choice(list(kv.Level))
            new, merged = (
                [
                    *(str(it.decide(kind, label, level)) for kind in ("key", "intention")),
                    str(it.decide_range(label, end, level)),
                    str(it.decide_prefix(label, level)),
                ]
                for it in (acl.authorizer("t") for acl in both)
            )
            assert new == merged


# --- filtered reads


def random_read(rng, revision):
    def maybe(value):
        return rng.choice([None, value])

    at = maybe(rng.randint(revision - 10, revision))
    start, end = rng.choice(["", "\0", text(rng)]), maybe(text(rng, least=1))
    selection = rng.choice([{"prefix": text(rng)[:1]}, {"start": start, "end": end}])
    page = {"limit": maybe(rng.randrange(6)), "after": maybe(text(rng)), "revision": at}
    return rng.choice(
        [
            kv.Count(**selection, revision=at),
            kv.Keys(text(rng)[:1], separator=rng.choice(["", "/"]), **page),
            kv.Range(**selection, **page, descending=rng.random() < 0.5, max_bytes=maybe(9)),
            kv.Range(**selection, limit=page["limit"], sort="value", revision=at),
            kv.Range(**selection, include_deleted_since=revision - 10),
        ]
    )


def shown(result):
    """Return what a result says about keys, without the revisions of its store."""
    if isinstance(result, kv.Refusal):
        return result.code
    if isinstance(result, kv.RangeOk):
        deleted = [key for key, _ in result.deleted]
        return result.keys, result.count, result.next, result.more, deleted
    return result.count if isinstance(result, kv.CountOk) else (result.names, result.next)


@pytest.mark.slow
def test_a_filtered_read_is_that_of_a_store_without_the_unreadable_keys(seed, monkeypatch):
    monkeypatch.setattr(authorizer, "_RUN_COST", 2)
    rng = Random(seed)
    for _ in range(60):
        shared, own = (tuple(kv.Rule(*rule) for rule in random_rules(rng)) for _ in range(2))
        mode = rng.choice([kv.AclMode.ALLOW, kv.AclMode.DENY])
        token = kv.Token("t", policies=("p",), rules=(*own, kv.Rule("operator", "", WRITE)))
        setup = kv.SetPolicy(kv.Policy("p", shared)), kv.SetToken(token)
        store, visible = guarded(*setup, mode=mode), guarded(*setup, mode=mode)
        plain = Authorizer([kv.Policy("all", shared + own)], allow=mode is kv.AclMode.ALLOW)
        for number in range(60):
            key = "\0hidden/key" if number == 20 else text(rng, least=1)
            command = kv.Delete(key) if number % 5 == 4 else kv.Put(key, rng.randbytes(2))
            store.apply(command, actor="root")
            is_visible = number == 20 or plain.decide("key", key, READ)
            visible.apply(command if is_visible else kv.Noop(), actor="root")

        for _ in range(30):
            read = random_read(rng, store.applied_index)
            result = store.query(read, actor="t")

            assert shown(result) == shown(expected := visible.query(read, actor="root")), read
            if isinstance(result, kv.CountOk):
                assert result.filtered is (store.query(read, actor="root").count > expected.count)
        keys = [text(rng) for _ in range(rng.randrange(30))]
        allowed = [key for key in keys if plain.decide("key", key, READ)]
        assert store.acl.authorizer("t").filter_keys(keys) == allowed


@pytest.mark.parametrize(
    "read",
    [
        kv.Range("", limit=5, after="app/a/0010"),
        kv.Range("app/", limit=5, descending=True),
        kv.Count(""),
        kv.Keys("app/", separator="/"),
        kv.Txn(then=(kv.Range("app/", limit=5),)),
    ],
)
@pytest.mark.parametrize("mode", [kv.AclMode.ALLOW, kv.AclMode.DENY])
def test_a_page_costs_the_same_with_more_keys_and_rules(read, mode):
    def cost(count):
        keys = [f"app/{part}/{number:04}" for part in "abc" for number in range(count)]
        rules = [prefix("app/"), prefix("app/b/", DENY)]
        rules += [prefix(key, WRITE) for key in keys[:count]]
        rules += [prefix(f"app/unused/{number:04}", DENY) for number in range(count)]
        store = guarded(
            *map(kv.Put, keys), kv.SetToken(kv.Token("t", rules=tuple(rules))), mode=mode
        )
        assert store.query(kv.Count(""), actor="t").count == 2 * count
        return lines_of(lambda: store.query(read, actor="t"))

    assert cost(200) == cost(20)
