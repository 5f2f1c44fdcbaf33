"""Fast paths for the most common requests.

The fast paths cover a read or put of one key, and the compare-and-swap that Kubernetes, Patroni
and some lock libraries use. The module `operations` contains the general implementation. A fast
path normally produces the same response and the same state as `operations` would.
"""

from __future__ import annotations

from operator import eq, gt, lt, ne
from typing import Any, Final

from kvstore.commands import Noop, Put
from kvstore.dialects.etcd.answers import accepted
from kvstore.dialects.etcd.keys import session_of, to_text
from kvstore.entry import CREATE_REVISION, MOD_REVISION, VERSION
from shoal.runtime.servers.etcd.state.records import field, varint
from shoal.runtime.servers.etcd.state.state import Outcome, State

#: The maximum size in bytes of a request that may use a fast path. A request of this size always
#: fits into a Raft log entry.
SIZE_MAX: Final = 1 << 20

#: For each numeric `Compare.target`, in enum order: the tuple index of the compared value in a
#: store entry, and the name of the `Compare` field that holds the operand.
_TARGETS: Final = (
    (VERSION, "version"),
    (CREATE_REVISION, "create_revision"),
    (MOD_REVISION, "mod_revision"),
)

_COMPARISONS: Final = (eq, gt, lt, ne)

_COUNT_OF_ONE: Final = b"\x20\x01"
_SUCCEEDED: Final = b"\x10\x01"
_HEADER, _RANGE, _PUT, _RESPONSES = b"\x0a", b"\x0a", b"\x12", b"\x1a"


def read(state: State, message: Any) -> bytes | None:
    """Return the encoded response to a read of one key, without the response header.

    This function is a fast path. It returns None if the read has an empty key, a range end, or any
    option other than `limit` and `serializable`. The caller must then use the general path.
    """
    if not message.key or (
        message.range_end
        or message.revision
        or message.sort_order
        or message.sort_target
        or message.keys_only
        or message.count_only
        or message.min_mod_revision
        or message.max_mod_revision
        or message.min_create_revision
        or message.max_create_revision
    ):
        return None
    entry = state.etcd.store.get(to_text(message.key))
    return b"" if entry is None else state.records.encode_entry(entry) + _COUNT_OF_ONE


def put(state: State, message: Any, now: int) -> bool:
    """Execute a put that has only a key and a value, and return True.

    Return False, and change nothing, if the put has an empty key, a lease or any option, or is
    larger than `SIZE_MAX` bytes.
    """
    if message.lease or not _is_plain(message) or message.ByteSize() > SIZE_MAX:
        return False
    _write(state, message, now)
    return True


def txn(state: State, message: Any, now: int) -> Outcome | None:
    """Run a compare-and-swap transaction; return None if the fast path does not apply.

    The transaction must have exactly one comparison, of a key's version or revision. The `success`
    branch must be one put, and the `failure` branch must be empty or one simple read of a single
    key (see `read`). The put may have a lease, but no other option. The transaction's size must not
    exceed `SIZE_MAX` bytes.
    """
    if len(message.compare) != 1 or len(message.success) != 1 or len(message.failure) > 1:
        return None
    written = message.success[0].request_put
    holds = _compared(state, message.compare[0])
    if holds is None or not _is_plain(written) or message.ByteSize() > SIZE_MAX:
        return None
    found = b""
    if message.failure:
        # Check the read before writing; the read runs only if nothing is written.
        wanted = message.failure[0]
        answer = read(state, wanted.request_range) if wanted.HasField("request_range") else None
        if answer is None:
            return None
        found = answer
    if holds:
        _write(state, written, now)
        revision = state.etcd.revision
        return revision, _SUCCEEDED + _response(_PUT, revision, b"")
    state.etcd.store.apply(Noop(), now=now)
    revision = state.etcd.revision
    return revision, _response(_RANGE, revision, found) if message.failure else b""


def _is_plain(put: Any) -> bool:
    return bool(put.key) and not (put.prev_kv or put.ignore_value or put.ignore_lease)


def _write(state: State, message: Any, now: int) -> None:
    owner = session_of(message.lease) if message.lease else None
    command = Put(to_text(message.key), message.value, owner=owner, force=True)
    accepted(state.etcd.store.apply(command, now=now).result)


def _compared(state: State, compare: Any) -> bool | None:
    """Evaluate a comparison of one key's version or revision; None for other comparisons."""
    target, result = compare.target, compare.result
    if not compare.key or compare.range_end or not 0 <= target < 3 or not 0 <= result < 4:
        return None
    place, name = _TARGETS[target]
    if not compare.HasField(name):
        return None
    entry = state.etcd.store.get(to_text(compare.key))
    number: Any = 0 if entry is None else entry[place]
    return bool(_COMPARISONS[result](number, getattr(compare, name)))


def _response(kind: bytes, revision: int, body: bytes) -> bytes:
    """Encode the result of one transaction operation as an element of `TxnResponse.responses`.

    The response header contains only the revision.
    """
    header = field(_HEADER, b"\x18" + varint(revision))
    return field(_RESPONSES, field(kind, header + body))
