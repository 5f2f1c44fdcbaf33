"""A store restored from an outdated copy skips the revisions and IDs that the lost cluster used."""

from __future__ import annotations

import pytest

from kvstore import Config, Lock, Put, SessionOpen, SnapshotReader, SnapshotWriter, Store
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
        session = each.apply(SessionOpen(None, 10_000), now=1).result.session.id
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
