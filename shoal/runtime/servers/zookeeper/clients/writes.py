"""Replicates the write requests of one server's clients.

Writes that are admitted in the same event-loop iteration are batched into one log entry, even if
they come from different connections. The writes then share the cost of forwarding and replication.
This batching is enabled only after the replicated state has been upgraded to format version 3.
`BATCH_MAX` and `BATCH_SIZE_MAX` limit the size of an entry. A new entry is proposed without waiting
for earlier entries to commit. A connection submits its next `Write` (a run of consecutive write
requests) only after its previous `Write` has completed, which keeps the requests of each session in
order.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import NamedTuple, TypeAlias

import msgpack
from attrs import define

from shoal.coordination.errors import OutcomeUnknown
from shoal.errors import Refused, ShoalError
from shoal.runtime.node.admission import OVERHEAD, Admission
from shoal.runtime.node.client.local import Pending
from shoal.runtime.node.client.pending import plain
from shoal.runtime.servers.zookeeper.ensemble import ZookeeperNode
from shoal.runtime.servers.zookeeper.settings import Settings
from shoal.runtime.servers.zookeeper.state.access import FORMER_X509, SUPER, Identities
from shoal.runtime.servers.zookeeper.state.replica import (
    BATCH,
    CHANGE,
    WRITE,
    Option,
    encode_request,
)

#: The maximum number of requests in a log entry, and the total size in bytes at which no further
#: request is added to the entry.
BATCH_MAX, BATCH_SIZE_MAX = 1000, 1 << 20

#: The ZooKeeper error code (0 for success), zxid and encoded response of each request in a `Write`.
Results: TypeAlias = Sequence[tuple[int, int, bytes]]

#: The results of a `Write`, or the exception with which the write failed.
Outcome: TypeAlias = Results | BaseException


class Grant(NamedTuple):
    """The result of a successful handshake, which assigns a session to one connection.

    Attributes:
        session: The session's ID.
        timeout: The session timeout in milliseconds.
        connected_at: The zxid of the handshake. If the replicated state has format version 2 or
            later, this zxid is a fencing token: this connection's writes fail once the client has
            resumed the session on another connection.
    """

    session: int
    timeout: int
    connected_at: int


@define(eq=False)
class Write:
    """A batch of one connection's consecutive write requests, which are replicated together.

    Attributes:
        grant: The result of the connection's handshake: the session ID, the session timeout and the
            zxid of the handshake.
        identities: The client's `(scheme, ID)` pairs, for ACL checks.
        packets: The opcode and the body of each request.
        size: The total size of the requests and the identities, in bytes.
        on_done: Called when the local replica has applied the requests, when the write has failed,
            or when its Raft proposal is cancelled. A failed or cancelled write may still have been
            applied.
        proposal: The pending Raft proposal, if the proposed log entry contains only this write;
            otherwise None.
    """

    grant: Grant
    identities: Identities
    packets: Sequence[tuple[int, bytes]]
    size: int
    on_done: Callable[[Write, Outcome], None]
    proposal: Pending[bytes] | None = None


class Writes:
    """Batches the writes of one server's clients into log entries, and delivers the results.

    Args:
        node: The server's Raft node.
        settings: The server's settings.
    """

    def __init__(self, node: ZookeeperNode, settings: Settings) -> None:
        self._node = node
        self._loop = asyncio.get_running_loop()
        self._enforces_quotas = settings.enforces_quotas
        self._options = (Option.ENFORCE_QUOTAS.value if settings.enforces_quotas else 0) | (
            0 if settings.allows_ttl else Option.NO_TTL_NODES.value
        )
        self._admission = Admission(self._queue, self._loop.time)
        self._queued: dict[Write, None] = {}
        self._proposals: set[Pending[bytes]] = set()  # the event loop does not keep tasks alive
        # The zxid, writes and results of each committed entry that is not yet applied locally.
        self._committed: list[tuple[int, list[Write], Sequence[Results | str]]] = []

    def submit(self, write: Write) -> None:
        """Queue a write for replication; `write.on_done` is never called from within this call."""
        self._admission.submit(write, write.size + OVERHEAD * (len(write.packets) - 1), write)

    def _queue(self, write: Write) -> None:
        if not self._queued and not self._node.defer(self._propose_queued):
            self._loop.call_soon(self._propose_queued)
        self._queued[write] = None

    def cancel(self, write: Write) -> None:
        """Stop retrying the write of a closed connection; the write may still be applied.

        If the write was already batched into one log entry with other writes, the whole entry is
        still retried. From format version 2 on, the write fails with `SessionMoved` if the
        session's move to a new connection is committed before the entry.
        """
        self._queued.pop(write, None)
        self._admission.release(write)
        if write.proposal is not None:
            write.proposal.cancel()

    def complete_applied(self) -> None:
        """Call `Write.on_done` for each committed write that the local replica has now applied."""
        if self._committed:
            committed, self._committed = self._committed, []
            for entry in committed:
                self._complete(*entry)

    def _propose_queued(self) -> None:
        queued, self._queued = list(self._queued), {}
        for writes in self._batches(queued):
            try:
                proposal = self._node.begin_write(self._encode(writes), plain, writes[0])
            except ShoalError as error:
                self._release(writes)
                _fail(writes, error)
                continue
            if len(writes) == 1:
                writes[0].proposal = proposal
            self._proposals.add(proposal)
            proposal.add_done_callback(partial(self._proposal_done, writes))

    def _batches(self, writes: list[Write]) -> Iterator[list[Write]]:
        """Divide `writes` into batches, each of which becomes one log entry."""
        count_max = BATCH_MAX if self._node.tree.format >= 3 else 1
        batch: list[Write] = []
        count = size = 0
        for write in writes:
            count += len(write.packets)
            size += write.size
            if batch and (count > count_max or size > BATCH_SIZE_MAX):
                yield batch
                batch, count, size = [], len(write.packets), write.size
            batch.append(write)
        if batch:
            yield batch

    def _encode(self, writes: list[Write]) -> bytes:
        """Return the log entry for `writes`, in a format that all servers support."""
        if len(writes) > 1:
            rows = [
                (each.grant.session, each.identities, each.packets, each.grant.connected_at)
                for each in writes
            ]
            return encode_request(BATCH, wall_time(), self._options, rows)
        (write,) = writes
        session, _, connected_at = write.grant
        if self._node.tree.format > 1:
            fields = write.identities, write.packets, self._options, connected_at
            return encode_request(WRITE, wall_time(), session, *fields)
        identities = [
            ("x509" if scheme == FORMER_X509 else scheme, name)
            for scheme, name in write.identities
            if (scheme, name) != SUPER
        ]
        quotas = [True] if self._enforces_quotas else []
        return encode_request(CHANGE, wall_time(), session, identities, write.packets, *quotas)

    def _release(self, writes: list[Write]) -> None:
        for write in writes:
            self._admission.release(write)

    def _proposal_done(self, writes: list[Write], proposal: Pending[bytes]) -> None:
        self._release(writes)
        self._proposals.discard(proposal)
        writes[0].proposal = None  # avoids a reference cycle
        if proposal.cancelled():
            _fail(writes, OutcomeUnknown("the write was cancelled"))
            return
        if (error := proposal.exception()) is not None:
            _fail(writes, error)
            return
        zxid, results = msgpack.unpackb(proposal.result(), use_list=False)
        if len(writes) == 1 or isinstance(results, str):
            results = [results] * len(writes)
        self._complete(zxid, writes, results)

    def _complete(self, zxid: int, writes: list[Write], results: Sequence[Results | str]) -> None:
        """Pass the results of committed writes to the writes' `on_done` callbacks.

        If the local replica has not applied `zxid` yet, the callbacks are deferred until it has. A
        client that receives its result therefore sees its write in later local reads.
        """
        if self._node.copy.store.applied_index < zxid:
            self._committed.append((zxid, writes, results))
            return
        for write, result in zip(writes, results, strict=True):
            write.on_done(write, Refused(result) if isinstance(result, str) else result)


def _fail(writes: list[Write], error: BaseException) -> None:
    for write in writes:
        write.on_done(write, error)


def wall_time() -> int:
    """Return the time in milliseconds since the epoch, for a znode's `ctime` and `mtime`."""
    return time.time_ns() // 1_000_000
