"""Which Consul writes may share a log entry."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from shoal.runtime.node.wire.batches import Batching
from shoal.runtime.servers.consul.state import catalog, coordinates, keys, sessions, transactions
from shoal.runtime.servers.consul.state.calls import Call, name_of

_Writes: TypeAlias = tuple[Callable[..., object], ...]

_ANYWHERE: Final[_Writes] = (
    keys.put,
    keys.delete,
    sessions.create,
    sessions.renew,
    coordinates.update,
)
# A change to the catalog ends the sessions that depend on a removed node or a failed check.
_LAST: Final[_Writes] = (keys.delete_tree, sessions.destroy, catalog.register, catalog.deregister)
_CALLS: Final = {
    **dict.fromkeys(map(name_of, _ANYWHERE), Batching.ANYWHERE),
    **dict.fromkeys(map(name_of, _LAST), Batching.LAST),
}
_TRANSACTION: Final = name_of(transactions.run)


def batching_of(call: Call) -> Batching:
    """Return the positions that a write may have in a batch."""
    if call.name != _TRANSACTION:
        return _CALLS.get(call.name, Batching.NEVER)
    steps = call.arguments[0]
    is_last = any(kind != "KV" or what.get("Verb") == "delete-tree" for kind, what in steps)
    return Batching.LAST if is_last else Batching.ANYWHERE
