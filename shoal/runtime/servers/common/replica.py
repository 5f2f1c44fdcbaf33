"""The base class of replicas that execute etcd or ZooKeeper requests from the Raft log.

A client's write request is stored in one log entry. Every server executes the whole request when it
applies that entry, so the request is atomic. Execution must be deterministic: it may use only the
state, the request and the entry's timestamp.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from kvstore.codec.codec import encode_result, read_command
from kvstore.config import TIME_MAX, Config
from kvstore.store import Store
from shoal.runtime.node.state.replica import Replica
from shoal.runtime.node.wire.batches import commands_in
from shoal.runtime.node.wire.messages import RequestKind
from shoal.runtime.node.wire.responses import Answer, Done, Refused

#: The prefix byte that marks an etcd or ZooKeeper request. No `kvstore` command begins with this
#: byte, because msgpack never uses 0xC1.
REQUEST: Final = b"\xc1"

#: The total size of log entries, in bytes, after which a snapshot is due. If the last snapshot is
#: larger, the snapshot's size is the threshold instead.
LOG_SIZE: Final = 64 << 20


class FrontendReplica(Replica):
    """The base class for one server's replica of the etcd or ZooKeeper state.

    A subclass executes the etcd or ZooKeeper requests from the Raft log.

    Attributes:
        config: The configuration of the store; a subclass may override the value.
        changed: A callback that runs after an entry has been applied or a snapshot has been
            restored.
        size: The approximate total size of the last snapshot and all later log entries, in bytes.
        size_since: The size of the entries since the last snapshot, in bytes.
    """

    __slots__ = ("changed", "size", "size_since")

    config = Config()
    is_bounded = revokes_sessions = False

    def __init__(self) -> None:
        super().__init__()
        self.store = Store(self.config)
        self.changed: Callable[[], None] = _nothing
        self.size = self.size_since = 0

    # --- for subclasses

    def run(self, request: bytes, now: int) -> bytes:
        """Execute a write request, and return a non-empty response.

        `now` is the timestamp of the request's log entry, in milliseconds. If the entry has no
        valid timestamp, `now` is the current value of the store's logical clock. Errors must be
        returned as responses, because an exception would stop every server.
        """
        raise NotImplementedError

    def read(self, request: bytes) -> bytes:
        """Execute a read-only request."""
        raise NotImplementedError

    # --- as of `Replica`

    def refuse(self, kind: int, data: bytes) -> Answer | None:
        """Return `Refused` for a request of Shoal's own store API, and None for other requests.

        This server implements etcd's or ZooKeeper's protocol, and a request through Shoal's store
        API would bypass that protocol's access control.
        """
        payloads = commands_in(data) if kind == RequestKind.WRITE else [data]
        if kind in (RequestKind.WAIT, RequestKind.WATCH) or any(
            payload[:1] not in {REQUEST, b""} for payload in payloads
        ):
            return Refused(
                "this server serves another protocol (etcd or ZooKeeper), not Shoal's store API: "
                "connect to its client port with a client of that protocol"
            )
        return None

    def apply(self, index: int, payload: bytes) -> Answer | None:
        """Apply a log entry; return the response for the client, or None for an internal entry."""
        answer = super().apply(index, payload)
        self.size += len(payload)
        self.size_since += len(payload)
        self.changed()
        return answer

    @property
    def has_grown(self) -> bool:
        """Whether a snapshot is due even if few entries were appended since the last snapshot.

        True if the entries since then are larger than both `LOG_SIZE` and the last snapshot.
        """
        size_before = self.size - self.size_since
        return self.size_since > max(LOG_SIZE, size_before)

    def store_part(self, data: bytes) -> bytes:
        """Skip the subclass's header, which follows its length in eight bytes."""
        return data[8 + int.from_bytes(data[:8], "big") :]

    def restore(self, data: bytes) -> None:
        """Replace the state with the snapshot `data`, and then call the `changed` callback."""
        super().restore(data)
        self.size, self.size_since = len(data), 0
        self.changed()

    def snapshot_pieces(self) -> Iterator[bytes]:
        """Return a snapshot of the current state in chunks.

        The caller may apply log entries while it iterates over the chunks.
        """
        return self._measured(super().snapshot_pieces(), self.size_since)

    def _measured(self, pieces: Iterator[bytes], before: int) -> Iterator[bytes]:
        size = 0
        for piece in pieces:
            size += len(piece)
            yield piece
        self.size_since -= before
        self.size = size + self.size_since

    def query(self, data: bytes) -> Answer:
        """Execute the encoded read request `data`.

        If `data` is empty, the response contains the replica's applied index.
        """
        if not data:
            return Done(self.index.to_bytes(8, "big"))
        if data.startswith(REQUEST):
            return Done(self.read(data[1:]))
        return super().query(data)

    def _apply_write(self, index: int, data: bytes, milliseconds: int | None) -> bytes:  # noqa: ARG002
        now = milliseconds if milliseconds is None or milliseconds <= TIME_MAX else None
        if data.startswith(REQUEST):
            return self.run(data[1:], self.store.clock if now is None else now)
        command, own_time, actor = read_command(data)
        result = self.store.apply(command, now=own_time if now is None else now, actor=actor).result
        return encode_result(result)


def _nothing() -> None:
    """The default callback, which does nothing."""
