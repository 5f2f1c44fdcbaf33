"""Caller-specific results and permissions, in both the naive model and the store.

tests/kvstore/applying tests command semantics against both implementations.
"""

from __future__ import annotations

from typing import Any

import attrs
import pytest

from kvstore.acl.access import AclMode
from kvstore.acl.rules import Level, Policy, Role, Rule, Token
from kvstore.change import Cause
from kvstore.commands import (
    Check,
    Command,
    Compact,
    Configure,
    Count,
    Create,
    Delete,
    DeleteRange,
    DropPolicy,
    DropQuota,
    DropRole,
    DropToken,
    Get,
    Keys,
    Lock,
    Noop,
    Put,
    Range,
    Rebase,
    SessionClose,
    SessionOpen,
    SetPolicy,
    SetQuota,
    SetRole,
    SetToken,
    Tick,
    Txn,
    Unknown,
)
from kvstore.config import Config
from kvstore.durations import Milliseconds, seconds
from kvstore.entry import Entry
from kvstore.errors import StaleIndex
from kvstore.refusals import (
    Denied,
    Malformed,
    OverAlready,
    QuotaExceeded,
    Unsupported,
)
from kvstore.results import CloseOk, Ok, RebaseOk, TickOk
from kvstore.store import Store
from kvstore.testing import NaiveStore


@pytest.fixture(params=[NaiveStore, Store], ids=["naive", "store"])
def store(request: pytest.FixtureRequest) -> Any:
    return request.param()


def do(store: Any, *commands: Command, now: int | None = None) -> Any:
    """Apply commands and return the answer to the last."""
    applied = None
    for command in commands:
        applied = store.apply(command, now=now)
    assert applied is not None
    return applied.result


def entry(store: Any, key: str) -> Entry | None:
    found: Entry | None = do(store, Get(key)).entry
    return found


def keys(store: Any, **selection: Any) -> tuple[str, ...]:
    found: tuple[str, ...] = do(store, Range(**selection)).keys
    return found


def test_the_index_of_a_change_is_its_revision(store: Any) -> None:
    applied = store.apply(Put("a", b"1"), index=7)

    assert (applied.index, applied.changed, applied.ok) == (7, True, True)
    assert (store.applied_index, store.revision) == (7, 7)
    assert applied.result.entry == Entry("a", b"1", 0, 7, 7, 1)


@pytest.mark.parametrize("index", [5, 4, 0, -1])
def test_an_index_must_rise(store: Any, index: int) -> None:
    store.apply(Noop(), index=5)

    with pytest.raises(StaleIndex):
        store.apply(Noop(), index=index)

    assert store.applied_index == 5


def test_the_state_can_be_looked_at(store: Any) -> None:
    do(store, Rebase(), now=5_000)
    do(
        store,
        SessionOpen("s", seconds(2), lock_delay=Milliseconds(700)),
        Lock("a", "s"),
        SessionOpen("t"),
        now=5_100,
    )
    do(store, SessionClose("s"), Put("b"), Compact(3))

    assert (store.clock, store.clock_offset) == (100, -5_000)
    assert (store.revision, store.floor, store.applied_index) == (6, 3, 7)
    assert [session.id for session in store.sessions()] == ["t"]
    assert (store.session_deadline("t"), store.session_deadline("s")) == (None, None)
    assert (store.lock_delay("a"), store.lock_delay("b")) == (800, None)
    do(store, SessionOpen("s", seconds(2)))
    assert store.session_deadline("s") == 2_100
    do(store, Noop(), now=5_800)
    assert store.lock_delay("a") is None


def test_the_model_exposes_its_entries_read_only() -> None:
    model = NaiveStore()
    do(model, Put("a", b"1"))

    model.entries.clear()

    assert model.entries == {"a": Entry("a", b"1", 0, 1, 1, 1)}


def test_a_directory_counts_the_names_it_gave(store: Any) -> None:
    create = Create("queue/job-", sequence="counter", width=3)

    names = [do(store, create).key for _ in range(2)]
    do(store, Put("queue/other"), Delete("queue/job-001"))
    names += [do(store, create).key, do(store, Create("job", sequence="counter", width=1)).key]
    do(store, Put("queue/job-003"))
    names += [do(store, create).key]

    assert names == ["queue/job-000", "queue/job-001", "queue/job-002", "job0", "queue/job-004"]


def test_a_new_proposer_lets_time_continue_from_where_it_is(store: Any) -> None:
    do(store, Put("a", ttl=Milliseconds(100)), now=1_000)

    assert do(store, Rebase(), now=50) == RebaseOk(950)
    assert do(store, Tick(), now=149) == TickOk((), 0, False)
    assert do(store, Tick(), now=150) == TickOk((), 1, False)
    refused = do(store, Rebase())
    assert isinstance(refused, Malformed)
    assert refused.field == "now"


def test_a_configuration_is_replaced_as_a_whole(store: Any) -> None:
    old = store.config

    assert do(store, Configure(Config(depth_max=3))).old == old
    assert store.config == Config(depth_max=3)


def test_the_separator_changes_only_while_the_store_is_empty(store: Any) -> None:
    do(store, Configure(Config(separator=".")), Create("a.b", sequence="counter", width=1))

    assert isinstance(do(store, Configure(Config())), Malformed)


def test_an_unknown_command_is_unsupported(store: Any) -> None:
    assert isinstance(do(store, Unknown("warp", "version 9")), Unsupported)


def test_access_is_decided_when_a_command_is_applied(store: Any) -> None:
    rules = (
        Rule("key", "a/", Level.WRITE, prefix=True),
        Rule("key", "a/secret", Level.DENY),
        Rule("acl", "", Level.WRITE),
        Rule("operator", "", Level.WRITE),
    )
    do(store, Put("a/secret"), Put("b"), SetPolicy(Policy("p", rules)), SetRole(Role("r", ("p",))))
    do(store, SetToken(Token("alice", roles=("r",))), Configure(Config(acl=AclMode.DENY)))

    def as_alice(command: Command) -> Any:
        return store.apply(command, actor="alice").result

    assert as_alice(Put("a/1")).created
    denied = as_alice(Put("b"))
    assert isinstance(denied, Denied)
    assert (denied.operation, denied.label) == ("put", "b")
    assert as_alice(Range(prefix="")).keys == ("a/1",)
    assert as_alice(Range(prefix="")).filtered
    assert as_alice(Count(prefix="")).count == 1
    assert as_alice(Keys()).filtered
    as_alice(Delete("a/1"))
    assert as_alice(Range(prefix="", include_deleted_since=1)).deleted == (("a/1", 13),)
    for command in (Get("a/secret"), DeleteRange(prefix="a/"), SessionOpen("s")):
        assert isinstance(as_alice(command), Denied)
    assert as_alice(SessionClose("s")) == CloseOk((), 0, 0)
    assert isinstance(store.apply(Range(prefix=""), actor="nobody").result, Denied)
    assert isinstance(do(store, Put("a/1")), Denied)
    for check in (Check("b"), Check(prefix="")):
        for actor in ("alice", "nobody"):
            txn = store.apply(Txn((check,), (check,)), actor=actor).result
            assert [each.path for each in txn.errors] == [("when", 0)]
    assert as_alice(DropRole("r")) == Ok()
    assert isinstance(as_alice(Put("a/1")), Denied)


def test_links_of_access_lead_somewhere_when_they_are_made(store: Any) -> None:
    for command in (SetRole(Role("r", ("p",))), SetToken(Token("t", roles=("r",)))):
        assert isinstance(do(store, command), Malformed)
    assert do(store, DropPolicy("p"), DropToken("t")) == Ok()


def test_a_list_can_need_a_permission_of_its_own(store: Any) -> None:
    rules = (Rule("key", "", Level.READ, prefix=True),)
    do(store, SetPolicy(Policy("p", rules)), SetToken(Token("alice", policies=("p",))), Put("a"))
    do(store, Configure(Config(acl=AclMode.DENY, list_needs_right=True)))

    denied = store.apply(Range(prefix=""), actor="alice").result

    assert isinstance(denied, Denied)
    assert denied.operation == "list"
    assert store.apply(Get("a"), actor="alice").result.entry is not None


def test_revisions_are_counted_forever_once_they_are(store: Any) -> None:
    config = Config(feature_level=2, counted_from=1)
    do(store, Put("a"), Noop(), Configure(config))

    assert do(store, Put("a", b"1")).entry.mod_revision == 4
    assert isinstance(do(store, Configure(attrs.evolve(config, counted_from=9))), Malformed)
    assert isinstance(do(store, Configure(Config())), Malformed)


def test_a_directory_that_is_deleted_as_a_whole_gives_no_name_again(store: Any) -> None:
    create = Create("q/", sequence="counter", width=1)
    do(store, create, create)

    do(store, DeleteRange(start="q/", end="q/1"))
    assert do(store, create).key == "q/2"
    do(store, DeleteRange(prefix="q/"))
    assert do(store, create).key == "q/3"
    do(store, DeleteRange(start="a"))
    assert do(store, create).key == "q/4"


def test_a_key_with_a_ttl_is_deleted_by_the_first_tick_after_it(store: Any) -> None:
    written = store.apply(Put("a", ttl=Milliseconds(100)), now=1_000).result
    do(store, Put("b"))

    assert (written.expires, written.entry.ttl, store.next_deadline) == (1_100, 100, 1_100)
    assert do(store, Tick(), now=1_099) == TickOk((), 0, False)
    applied = store.apply(Tick(), now=1_100)
    assert applied.result == TickOk((), 1, False)
    assert [(each.key, each.kind, each.cause) for each in applied.events] == [
        ("a", "delete", Cause.TTL)
    ]
    assert store.next_deadline is None


def test_every_quota_above_a_key_applies(store: Any) -> None:
    do(store, Put("a/b", b"12"), SetQuota("a", max_keys=2), SetQuota("a/", max_bytes=6))

    assert do(store, Put("a/b", b"1234")) == QuotaExceeded("a/", "bytes", 6, 7)
    assert do(store, Put("a/b", b"123")).entry.version == 2
    do(store, Put("ab"))
    assert do(store, Put("ac")) == QuotaExceeded("a", "keys", 2, 3)
    assert do(store, SetQuota("a", max_keys=1)) == OverAlready("a", "keys", 1, 2)
    assert do(store, DropQuota("a")) == Ok()
    assert do(store, Put("ac")).created


def test_each_session_that_ends_has_a_revision_where_they_are_counted(store: Any) -> None:
    do(store, Configure(Config(feature_level=2, counted_from=1)))
    for name in ("t", "s"):
        do(store, SessionOpen(name, seconds(2), "delete"), Put(name, owner=name), now=0)
    assert store.next_deadline == 2_000

    applied = store.apply(Tick(), now=2_000)

    assert [(event.key, event.revision) for event in applied.events] == [("s", 4), ("t", 5)]
