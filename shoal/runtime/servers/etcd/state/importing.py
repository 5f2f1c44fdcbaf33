"""Initialises a cluster with another cluster's state, replicated in parts through the Raft log.

A serialised state has three consecutive fields:

1. The length of the second field (8 bytes).
2. The output of `State.export`, which omits the key-value store.
3. A snapshot of the key-value store.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from kvstore.commands import Rebase
from kvstore.dialects.etcd.messages import Code, EtcdError
from kvstore.snapshots.snapshot import SnapshotReader, SnapshotWriter
from kvstore.store import Store
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state import rules
from shoal.runtime.servers.etcd.state.state import Operations, Outcome, State

#: The maximum number of bytes of the imported state that one Raft log entry carries.
PART_SIZE: Final = 1 << 20

_LENGTH: Final = 8


def export_state(state: State) -> bytes:
    """Serialise `state`, including its key-value store, for an import into a new cluster."""
    head = state.export()
    with SnapshotWriter(state.etcd.store.view()) as pieces:
        return b"".join((len(head).to_bytes(_LENGTH, "big"), head, *pieces))


def import_state(exported: bytes) -> tuple[bytes, Store]:
    """Decode the result of `export_state`, and return `(metadata, store)` for `State.restore`.

    `store` holds the keys and leases. `metadata` is the rest of the state, such as the users, still
    in encoded form.
    """
    behind = _LENGTH + int.from_bytes(exported[:_LENGTH], "big")
    reader = SnapshotReader(Store.importer)
    reader.feed(exported[behind:])
    return exported[_LENGTH:behind], reader.finish()


def parts(exported: bytes) -> Iterator[Any]:
    """Split the serialised state `exported` into `ImportRequest` messages, and yield them."""
    for start in range(0, len(exported), PART_SIZE):
        part = exported[start : start + PART_SIZE]
        yield pb.ImportRequest(start=start, size=len(exported), part=part)


def _import(state: State, message: Any, now: int) -> Outcome:
    if state.etcd.revision > 1 or message.start not in (0, len(state.incoming)):
        raise EtcdError(Code.FAILED_PRECONDITION, "a snapshot is restored into a new cluster only")
    if not message.start:  # a new leader may restart the import
        state.incoming.clear()
    state.incoming += message.part
    if len(state.incoming) == message.size:
        exported = bytes(state.incoming)
        state.incoming.clear()
        head, store = import_state(exported)
        store.apply(Rebase(), now=now)  # leases keep their remaining TTL
        state.restore(head, store)
    return state.etcd.revision, None


#: The `Import` request, which is replicated through the log.
CHANGES: Final[Operations] = {"Import": (pb.ImportRequest, rules.root, _import)}
