"""One copy of a state that is changed by another product's requests.

An entry of the log is a request as its client sent it. Each server runs it where the entry is
applied, so that no other change can come in between. It must use only the state, the request and
the entry's time: no clock and no randomness.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from kvstore.codec.codec import encode_result, read_command
from kvstore.config import TIME_MAX, Config
from kvstore.store import Store
from raft.sessions import Command as SessionCommand
from raft.sessions import decode_request
from shoal.node.state.replica import Replica
from shoal.node.wire.messages import RequestKind
from shoal.node.wire.responses import Answer, Done, Refused

#: The first byte of a request, which no command of `kvstore` has, as msgpack never begins with it.
REQUEST: Final = b"\xc1"

#: Bytes of entries after which a snapshot is due if the state has no more.
LOG_SIZE: Final = 64 << 20


class FrontendReplica(Replica):
    """The state of one server. A subclass runs the requests.

    Attributes:
        config: The configuration of the store; a subclass sets its own.
        changed: Called after an entry was applied, or the whole state replaced.
        size: Bytes of the state: those of its last snapshot, and of all entries since then.
        size_since: Those of the entries.
        is_snapshot_wanted: Whether a snapshot is to be written after the next entry.
    """

    __slots__ = ("changed", "is_snapshot_wanted", "size", "size_since")

    config = Config()

    def __init__(self) -> None:
        super().__init__()
        self.store = Store(self.config)
        self.changed: Callable[[], None] = _nothing
        self.size = self.size_since = 0
        self.is_snapshot_wanted = False

    # --- for subclasses

    def run(self, request: bytes, now: int) -> bytes:
        """Run a request at a time in milliseconds; return the answer, which is never empty.

        Refusals are answers as well: an error would stop all servers alike.
        """
        raise NotImplementedError

    def read(self, request: bytes) -> bytes:
        """Answer a request that changes nothing."""
        raise NotImplementedError

    # --- as of `Replica`

    def refuse(self, kind: int, data: bytes) -> Answer | None:
        """Refuse other nodes what is no request: a command would go past all rights."""
        payload = data
        if kind == RequestKind.WRITE:
            try:
                request = decode_request(data)
            except ValueError:
                return None  # it is answered as malformed
            payload = request.payload if isinstance(request, SessionCommand) else b""
        if kind in (RequestKind.WAIT, RequestKind.WATCH) or (
            payload and not payload.startswith(REQUEST)
        ):
            return Refused("this server has another protocol: use its port for clients")
        return None

    def apply(self, index: int, payload: bytes) -> Answer | None:
        """Apply an entry of the log."""
        answer = super().apply(index, payload)
        self.size += len(payload)
        self.size_since += len(payload)
        self.changed()
        return answer

    @property
    def has_grown(self) -> bool:
        """Whether the log is larger than the state, and large at all."""
        size_before = self.size - self.size_since
        return self.is_snapshot_wanted or self.size_since > max(LOG_SIZE, size_before)

    def restore(self, data: bytes) -> None:
        """Replace the state by one that `snapshot` returned."""
        super().restore(data)
        self.size, self.size_since = len(data), 0
        self.changed()

    def snapshot_pieces(self) -> Iterator[bytes]:
        """Return the present state in pieces; entries may be applied meanwhile."""
        return self._measured(super().snapshot_pieces(), self.size_since)

    def _measured(self, pieces: Iterator[bytes], before: int) -> Iterator[bytes]:
        size = 0
        for piece in pieces:
            size += len(piece)
            yield piece
        self.is_snapshot_wanted = False
        self.size_since -= before
        self.size = size + self.size_since

    def query(self, data: bytes) -> Answer:
        """Answer a read; empty `data` asks only how far our copy is."""
        if not data:
            return Done(self.index.to_bytes(8, "big"))
        if data.startswith(REQUEST):
            return Done(self.read(data[1:]))
        return super().query(data)

    def _change(self, index: int, data: bytes, milliseconds: int | None) -> bytes:  # noqa: ARG002
        now = milliseconds if milliseconds is None or milliseconds <= TIME_MAX else None
        if data.startswith(REQUEST):
            return self.run(data[1:], self.store.clock if now is None else now)
        command, own_time, actor = read_command(data)
        result = self.store.apply(command, now=own_time if now is None else now, actor=actor).result
        return encode_result(result)


def _nothing() -> None:
    """Nobody waits for changes yet."""
