"""The `ClaimFirst` command, in the store and in the reference model."""

from __future__ import annotations

from random import Random

import attrs
import pytest

from kvstore import (
    AclMode,
    ClaimFirst,
    Config,
    Configure,
    Delete,
    Denied,
    Malformed,
    NoSession,
    Policy,
    Put,
    SessionClose,
    SessionOpen,
    SetPolicy,
    SetToken,
    Store,
    Token,
    TxnOk,
    parse_rules,
)
from kvstore.lanes import Lane, common_prefix
from kvstore.testing import NaiveStore

LEVEL_4 = Config(feature_level=4)
CLAIM = ClaimFirst("jobs/", "claims/", "s", b"ticket", "later/", 20)
stores = pytest.mark.parametrize("make", [Store, NaiveStore])


def filled(make, *keys):
    store = make(LEVEL_4)
    store.apply(SessionOpen("s"))
    for key in keys:
        store.apply(Put(key, key.encode(), flags=7))
    return store


def later(time, name):
    return f"later/{time:016d}/0/{name}"


def drain(store, command=CLAIM):
    keys = []
    while (result := store.apply(command).result).branch:
        keys.append(result.results[1].entry.key)
    return keys


@stores
def test_a_claim_belongs_to_the_session_and_counts_in_the_version(make):
    store = filled(make, "jobs/b", "jobs/a")

    claim, job = (each.entry for each in store.apply(CLAIM).result.results)

    assert (claim.key, claim.value, claim.owner) == ("claims/a", b"ticket", "s")
    assert (job.key, job.value, job.flags, job.version) == ("jobs/a", b"jobs/a", 7, 2)
    store.apply(SessionClose("s"))
    assert store.apply(CLAIM).result.errors[0].refusal == NoSession("s")
    store.apply(SessionOpen("s"))
    assert drain(store) == ["jobs/a", "jobs/b"]


@stores
def test_without_a_free_key_nothing_changes(make):
    applied = filled(make, "jobs/a", "claims/a", later(21, "b")).apply(CLAIM)

    assert (applied.result, applied.changed) == (TxnOk(False, ()), False)


@stores
def test_the_older_of_the_first_ready_and_the_first_due_key_is_claimed(make):
    keys = ["jobs/a", later(5, "x"), "jobs/b", later(20, "y"), "jobs/c"]

    assert drain(filled(make, *keys)) == keys
    assert drain(filled(make, *keys), attrs.evolve(CLAIM, scheduled=None)) == keys[::2]


@stores
def test_keys_of_another_form_are_skipped(make):
    foreign = ["jobs/", "jobs/a/1", "jobs/a/2", "later/0", later(1, ""), later(1, "x/jobs/1")]
    own = ["jobs/a0", later(1, "y")]

    assert drain(filled(make, *foreign, f"later/{0:016d}/jobs/1", *own)) == own


def test_a_subdirectory_is_skipped_in_one_step(monkeypatch):
    store, seen, name = filled(Store, *(f"jobs/a/{n}" for n in range(100)), "jobs/b"), [], Lane.name
    monkeypatch.setattr(Lane, "name", lambda lane, key: seen.append(key) or name(lane, key))

    store.apply(CLAIM)

    assert seen == ["jobs/a/0", "jobs/b"]


def test_the_common_prefix_covers_every_directory():
    assert common_prefix(ClaimFirst("a/b/", "a/c/", "s", scheduled="ab/")) == "a"
    assert common_prefix(ClaimFirst("a/", "a/c/", "s")) == "a/"


def test_only_a_scheduled_key_has_a_time():
    assert (Lane("jobs/").time("jobs/7"), Lane("later/", 9).time(later(7, "a"))) == (0, 7)


@stores
@pytest.mark.parametrize("denied", ["jobs/", "claims/", "later/", "other/"])
def test_each_prefix_needs_write_permission(make, denied):
    store = filled(make, "jobs/a")
    rules = f'key_prefix "" {{ policy = "write" }} key_prefix "{denied}z" {{ policy = "read" }}'
    store.apply(SetPolicy(Policy("p", parse_rules(rules))))
    store.apply(SetToken(Token("t", "secret", policies=("p",))))
    store.apply(Configure(attrs.evolve(LEVEL_4, acl=AclMode.DENY)))

    assert type(store.apply(CLAIM, actor="t").result) is (TxnOk if denied == "other/" else Denied)


@pytest.mark.parametrize(
    "change", [{"prefix": ""}, {"claims": "c"}, {"scheduled": "s"}, {"until": -1}, {"session": 1}]
)
def test_an_invalid_field_is_refused(change):
    result = filled(Store, "jobs/a").apply(attrs.evolve(CLAIM, **change), index=9).result

    assert type(result) is Malformed


def test_the_store_agrees_with_the_model(seed):
    random, store, model = Random(seed), filled(Store), filled(NaiveStore)
    for _ in range(150):
        name = random.choice(["a", "b", "c", "a/b", "b0", "b.", ""])
        key = random.choice(
            [f"jobs/{name}", f"claims/{name}", later(random.randrange(18, 23), name)]
        )
        command = random.choice([Put(key), Delete(key), CLAIM])

        found, expected = store.apply(command).result, model.apply(command).result
        if command is CLAIM:
            assert [it.entry for it in found.results] == [it.entry for it in expected.results]
