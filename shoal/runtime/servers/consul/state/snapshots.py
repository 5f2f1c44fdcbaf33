"""Saving and restoring the whole state: `/v1/snapshot`.

A snapshot is uploaded in parts, because a snapshot may be too large for one log entry. A final log
entry calls the function `restore`, which concatenates the parts on each server.
"""

from __future__ import annotations

from collections import Counter
from typing import Final

from kvstore.errors import DecodeError, ImportRefused
from kvstore.snapshots.snapshot import SnapshotWriter
from kvstore.steps import Steps
from kvstore.store import Store
from shoal.runtime.node.state.replica import read_store
from shoal.runtime.node.state.versions import VERSIONS
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state.access import WRITE, need
from shoal.runtime.servers.consul.state.draft import Draft
from shoal.runtime.servers.consul.state.reader import Found, Reader

#: The maximum number of bytes of one part.
PART: Final = 400_000


def allowed(state: Reader) -> Found:
    """Reject a request to save or restore a snapshot unless its token has `acl:write`."""
    need(state.access, "acl", "", WRITE)
    return Found(None, state.store.applied_index)


def save(state: Reader) -> Found:
    """Return a snapshot of the state as an iterable of byte chunks.

    Later writes do not affect the snapshot.
    """
    need(state.access, "acl", "", WRITE)
    return Found(SnapshotWriter(state.store.view()), state.store.applied_index)


def stage(state: Draft, id_: str, place: int, part: bytes) -> None:
    """Store one part of the snapshot upload `id_`, for a later `restore`.

    `part` is the data, and `place` is the part's sequence number.
    """
    need(state.access, "acl", "", WRITE)
    state.put({"Part": part}, "restores", id_, f"{place:08}")


def restore(state: Draft, id_: str) -> None:
    """Replace the state with the snapshot from the multi-part upload with the ID `id_`.

    Tokens, policies and roles come from the snapshot. The ACL settings, such as the default policy,
    keep their current values if all servers support per-record permission checks
    (`state.checks_records`). Otherwise the ACL settings also come from the snapshot.
    """
    need(state.access, "acl", "", WRITE)
    state.replacement = _reading(state, id_)


def _reading(state: Draft, id_: str) -> Steps[Store]:
    data = b"".join(record["Part"] for record in state.records("restores", id_))
    try:
        store = yield from read_store(data)
    except (DecodeError, ImportRefused) as error:
        raise ConsulError(500, f"failed to restore snapshot: {error}") from None
    if store.config.feature_level > VERSIONS[state.version].feature_level:
        raise ConsulError(500, "failed to restore snapshot: upgrade all servers first")
    return store


def staged(state: Reader) -> Found:
    """Return how many parts have been stored so far, for each unfinished snapshot upload."""
    need(state.access, "acl", "", WRITE)
    return Found([*Counter(key[0] for key in state.names("restores")).items()], 0)


def give_up(state: Draft, id_: str) -> None:
    """Abort the snapshot upload `id_` by deleting its stored parts."""
    need(state.access, "acl", "", WRITE)
    for key, _ in state.items("restores", id_):
        state.delete("restores", id_, *key)


CALLS: Final = (allowed, save, stage, restore, staged, give_up)
