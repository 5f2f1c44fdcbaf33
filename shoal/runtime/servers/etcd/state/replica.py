"""One server's replica of the etcd state; the replica applies requests in log order.

A snapshot has three parts: the length of the header (8 bytes), the header (the output of
`State.export`), and the snapshot of the base class `FrontendReplica`.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from types import GeneratorType
from typing import Final

from kvstore.dialects.etcd import CONFIG
from kvstore.dialects.etcd.messages import Code, EtcdError
from kvstore.steps import Steps
from kvstore.store import Store
from shoal.runtime.node.state.replica import CannotRestore
from shoal.runtime.servers.common.replica import FrontendReplica
from shoal.runtime.servers.etcd.state import importing, members, operations, user_operations
from shoal.runtime.servers.etcd.state.requests import decode_request, encode_answer, encode_error
from shoal.runtime.servers.etcd.state.state import Operations, State

#: `CHANGES` holds the requests that are replicated through the log. `READS` holds the requests that
#: are served from the local replica.
CHANGES: Final[Operations] = {
    **operations.CHANGES,
    **user_operations.CHANGES,
    **members.CHANGES,
    **importing.CHANGES,
}
READS: Final[Operations] = {**operations.READS, **user_operations.READS}

_LENGTH: Final = 8


def _encoding(revision: int, response: Steps[bytes]) -> Steps[bytes]:
    return encode_answer(revision, (yield from response))


class EtcdReplica(FrontendReplica):
    """One server's replica of the keys, leases and users.

    Attributes:
        state: The replicated keys, leases, users, membership records and alarms. Callers may read
            the state and create watches, but must not modify the state.
    """

    __slots__ = ("state",)

    config = CONFIG
    has_numeric_cluster = True

    def __init__(self) -> None:
        super().__init__()
        self.state = State()
        self.store = self.state.etcd.store

    def may_vote(self, server: str, *, replaces: bool) -> bool:
        """Return whether a server may become a Raft voter.

        A server that was added as an etcd learner may not become a voter until an operator promotes
        it.

        `member add` reserves a member ID, which the new server claims later. A server that has not
        claimed such an ID could therefore still turn out to be a learner. While the cluster has
        learners, such a server may become a voter only if `replaces` is true. `replaces` means that
        the server replaces a voter with the same member name.
        """
        number = self.state.numbers.get(server)
        if number is None:
            return replaces or not self.state.learners
        return number not in self.state.learners

    def run(self, request: bytes, now: int) -> bytes:
        """Apply an encoded write at the time `now`, in milliseconds; return the response."""
        answer = self._answer(CHANGES, request, now)
        if self.store is not self.state.etcd.store:  # the request restored a snapshot
            self.store = self.state.etcd.store
            self.upgrade_store()
        return answer

    def follow_deletion(self) -> Iterator[None]:
        yield from self.state.usage.updating()
        yield from self.state.etcd.distributing()

    def _prepare_for(self, store: Store) -> Iterator[None]:
        return self.state.usage.recounting(store)

    def read(self, request: bytes) -> bytes:
        """Serve a read-only request."""
        return self._answer(READS, request, self.store.clock)

    def _answer(self, operations: Operations, request: bytes, now: int) -> bytes:
        try:
            method, user, body = decode_request(request)
            kind, rule, operate = operations[method]
            message = kind.FromString(body)
            if self.state.users.is_enabled:
                rule(self.state, user, message)
            revision, response = operate(self.state, message, now)
            if type(response) is GeneratorType:
                return self._in_steps(_encoding(revision, response))
            return encode_answer(revision, response)
        except EtcdError as error:
            return encode_error(error)
        except MemoryError:
            raise
        except Exception as error:  # noqa: BLE001 - all servers have the entry: it must stop none
            words = f"not a request of this version: {type(error).__name__}"
            return encode_error(EtcdError(Code.INTERNAL, words))

    def digest_extra(self) -> object:
        return self.state.users.export()

    def snapshot_pieces(self) -> Iterator[bytes]:
        """Return a snapshot of the current state in chunks.

        Log entries that are applied while the caller iterates over the chunks do not affect the
        snapshot.
        """
        head = self.state.export()
        return chain((len(head).to_bytes(_LENGTH, "big") + head,), super().snapshot_pieces())

    def restore(self, data: bytes) -> None:
        """Replace the state with the snapshot `data`. Open watches continue on the new state."""
        behind = _LENGTH + int.from_bytes(data[:_LENGTH], "big")
        super().restore(data[behind:])
        try:
            self.state.restore(data[_LENGTH:behind], self.store)
        except (ValueError, TypeError, KeyError) as error:
            raise CannotRestore(f"the snapshot was not written by `shoal etcd`: {error}") from error
