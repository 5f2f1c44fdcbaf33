"""A store restored from an outdated copy skips the revisions and IDs that the lost cluster used."""

from __future__ import annotations

import pytest

from kvstore import (
    Config,
    Lock,
    Put,
    SessionOpen,
    SessionRenew,
    SnapshotReader,
    SnapshotWriter,
    Store,
    Tick,
    seconds,
)
from kvstore.errors import CompactedRevision


def copy_of(store):
    reader = SnapshotReader(Store.importer)
    with SnapshotWriter(store.view()) as pieces:
        for piece in pieces:
            reader.feed(piece)
    return reader.finish()


@pytest.fixture(params=[Config(), Config(feature_level=2, counted_from=1)], ids=["log", "counted"])
def store(request):
    store = Store(request.param)
    store.apply(Put("key", b"old"), now=0)
    return store


def test_revisions_sessions_and_fencing_tokens_continue_above_in_every_copy(store):
    store.skip_to(1000)

    for each in (copy_of(store), store):
        session = each.apply(SessionOpen(None, seconds(10)), now=1).result.session.id
        assert int(session, 16) > 1000
        assert each.apply(Lock("job", session), now=2).result.fencing.revision > 1000
        assert each.get("key").value == b"old"
        each.check_invariants()


def test_changes_since_a_lost_revision_are_compacted(store):
    store.skip_to(1000)

    with pytest.raises(CompactedRevision):
        copy_of(store).changes_since(500)


def test_the_history_can_be_kept(store):
    store.skip_to(1000, compact=False)

    assert [event.key for event in copy_of(store).changes_since(0)] == ["key"]


@pytest.mark.parametrize("revision", [1, 2**62 + 1, 1000.0])
def test_a_revision_that_is_not_ahead_or_out_of_range_is_rejected(store, revision):
    with pytest.raises(ValueError, match="revision must be from"):
        store.skip_to(revision)


def test_a_revoked_session_keeps_its_keys_for_one_ttl_and_cannot_be_renewed(store):
    long = "x" * 4096
    for id_, ttl in (("app", seconds(10)), (long, seconds(10)), ("restored:app", None)):
        store.apply(SessionOpen(id_, ttl), now=0)
    store.apply(Lock("lock", "app"), now=0)
    store.apply(Put("owned", owner=long), now=0)
    store.apply(Lock("forever", "restored:app"), now=9000)
    before, _ = store.get("lock"), store.digest()
    with pytest.raises(ValueError, match="revoke requires compact"):
        store.skip_to(1000, compact=False, revoke=True)

    store.skip_to(1000, revoke=True)

    assert store.digest() == copy_of(store).digest()
    assert store.get("lock")._replace(lock_session="app") == before
    for each in (copy_of(store), store):
        each.check_invariants()
        renewal = each.apply(SessionRenew(("app", long, "restored:app")), now=9000).result
        assert renewal.missing == ("app", long)
        deadline = 9000 + 10_000 * each.config.session_grace
        assert not each.apply(Tick(), now=deadline - 1).result.sessions
        each.apply(Tick(), now=deadline)
        assert (each.get("lock").lock_session, each.get("owned")) == ("", None)
        assert each.get("forever").lock_session == "restored:app"
