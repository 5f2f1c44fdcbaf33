"""Runs a server's store on asyncio: its disk, its connections and its pending requests.

`NodeMachine`, the sans-I/O state machine, makes the protocol decisions, and this module does the
I/O. The method `_flush` normally fetches the state machine's outputs only once per event-loop
iteration, even if many inputs have arrived. Disk writes, messages and responses are therefore
batched. If data arrives on a connection and there is nothing to batch, the outputs are fetched
immediately instead; see `StoreServer.take_in`.
"""

from __future__ import annotations

import asyncio
import logging
import socket
from collections.abc import Awaitable, Callable, Hashable
from contextlib import suppress
from functools import partial
from itertools import count
from typing import Final, Protocol

from raft import EntriesCommitted, LeaderChanged, Persist, SendMessage
from raft.codec import DecodeError, decode, encode
from raft.discovery.peers import server_name
from shoal.base import timeouts
from shoal.base.net.listeners import Acceptor
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.node.admin.messages import PREFIX as ADMIN_PREFIX
from shoal.runtime.node.cluster.machine import NodeMachine
from shoal.runtime.node.cluster.outputs import SaveBootstrapState
from shoal.runtime.node.server.bootstrap_file import BootstrapFile
from shoal.runtime.node.server.claim_waiters import ClaimWaiters
from shoal.runtime.node.server.extensions import Administrator, NoObjects, Objects
from shoal.runtime.node.server.inbound import InboundConnection
from shoal.runtime.node.server.limiter import ConnectionLimiter
from shoal.runtime.node.server.log_messages import RateLimitedLog, level_of, narrate
from shoal.runtime.node.server.log_writer import LogWriter
from shoal.runtime.node.server.metrics import Timings
from shoal.runtime.node.server.peers import PeerConnections
from shoal.runtime.node.server.reads import PendingReads
from shoal.runtime.node.server.tls_policy import TlsPolicy
from shoal.runtime.node.server.watches import PendingWatches, Reply
from shoal.runtime.node.server.writes import PendingWrites
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.capabilities import OWN, Capabilities
from shoal.runtime.node.wire.connection import BACKLOG
from shoal.runtime.node.wire.framing import WireError, frame
from shoal.runtime.node.wire.messages import Hello, RequestKind
from shoal.runtime.node.wire.responses import Answer, Answered, Done, Refused, Retry
from shoal.runtime.node.wire.status import STATUS_REQUEST, ClusterStatus, encode_status

#: The first request number for writes and for tasks; above the request numbers of the store.
_RELAYED: Final = 1 << 62

#: The number of connections to accept per event-loop iteration. Evicting a connection takes up to
#: three iterations, so a burst can exceed the connection limit by three times this number.
_ACCEPT_BATCH: Final = 32


class Answering(Protocol):
    """A connection that has responses to write."""

    def write_frames(self) -> None:
        """Write the queued responses."""


class StoreServer:
    """The I/O of a store server: its listener, peer connections, log writer and pending requests.

    Args:
        machine: The node's state machine.
        disk: The directory that contains the Raft log.
        memory: The file that stores the server's `BootstrapState`, such as its cluster ID.
        pump: A function that handles the gossip outputs of `machine`. The function also schedules
            the next call of `machine.handle_timeout`.
        wake_by: A function that ensures that `machine.handle_timeout` is called no later than the
            given time.
        logger: The logger for the store's events.
        on_failure: Called with the error if a write to the disk fails.
        relay: Handles `RequestKind.RELAY` requests, such as requests for another Consul datacenter.
            The callback must not raise an exception.
        security: Decides which connections are encrypted.
        log_writer: The class that writes the Raft log and the bootstrap state to disk.

    Attributes:
        timings: The latencies of disk syncs, writes and elections.
        is_over: Whether the server has been halted.
        handlers: By `RequestKind`, the coroutine functions that serve requests outside the store.
        limiter: Limits the resources that inbound connections may use.
        warnings: Logs why connections were closed, at most once a minute for each reason.
        objects: Serves the replicated objects.
        admin: Runs operator commands. `Server` sets it before the first request.
    """

    admin: Administrator

    def __init__(
        self,
        machine: NodeMachine,
        disk: LogDirectory,
        memory: BootstrapFile,
        pump: Callable[[], None],
        wake_by: Callable[[float | None], None],
        logger: logging.Logger,
        on_failure: Callable[[BaseException], None],
        relay: Callable[[bytes], Awaitable[Answer]],
        security: TlsPolicy,
        log_writer: type[LogWriter] = LogWriter,
    ) -> None:
        assert machine.store is not None
        self._loop = asyncio.get_running_loop()
        self.timings = Timings(self._loop.time)
        self._log_writer = log_writer(
            disk, memory, self.timings, self._written, self._bootstrap_state_saved, on_failure
        )
        self._machine = machine
        self._store: ReplicatedStore = machine.store
        self._pump = pump
        self._wake_by = wake_by
        self._logger = logger
        self.handlers: dict[int, Callable[[bytes], Awaitable[Answer]]] = {RequestKind.RELAY: relay}
        self._stated = self.capabilities
        self.security = security
        self._is_scheduled = self._is_member_due = False
        self.is_over = False
        self._peers = PeerConnections(machine, security, logger, self._lost)
        self._connections: dict[InboundConnection, None] = {}  # an ordered set
        self.warnings = RateLimitedLog(logger, machine.name)
        self.limiter = ConnectionLimiter(self.warnings.tell)
        self._answered: list[Answering] = []
        self._deferred: list[Callable[[], None]] = []
        self._conditions: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._waiting: dict[int, Reply] = {}
        self._gate = self._store.replica.read_gate
        self._relayed: dict[int, asyncio.Task[None]] = {}
        self._relay_numbers = count(_RELAYED)
        self._writes = PendingWrites(self._store.raft, self._execute)
        self._reads = PendingReads(self._store)
        self._watches = PendingWatches(
            self._store.watches,
            self.schedule_flush,
            lambda: max(self._store.machine.applied_index, self._store.replica.store.applied_index),
            lambda: self._store.raft.leader is not None,
        )
        self._claim_waiters = ClaimWaiters(self._watches, self._store.replica)
        self._server: Acceptor | None = None
        self.objects: Objects = NoObjects()

    async def listen(self, listener: socket.socket) -> None:
        """Accept connections from now on."""
        self._server = Acceptor(
            listener,
            self._accept,
            partial(self._logger.warning, "%s: %s", self._machine.name),
            batch=_ACCEPT_BATCH,
            for_peers=True,
            make_room=partial(self.limiter.make_room, _ACCEPT_BATCH),
        )
        await self._server.start(BACKLOG)

    def _accept(self) -> InboundConnection:
        return InboundConnection(self)

    def hand_over(self) -> None:
        """Transfer leadership, if this server is the leader and not the only voter."""
        self._machine.hand_over(self._loop.time())
        self._is_member_due = True
        self._flush()

    def retire(self) -> None:
        """Stop serving, because an operator has removed this server; send its watches elsewhere."""
        self._machine.retire(self._loop.time())
        self._watches.refuse(self._absence())
        self.schedule_member()

    def halt(self) -> None:
        """Close all connections, and send and receive nothing from now on."""
        self.is_over = True
        self._claim_waiters.close()
        self._watches.close()
        self._check_conditions()
        self.objects.close()
        self.admin.close()
        for task in self._relayed.values():
            task.cancel()
        self._peers.end()
        for connection in list(self._connections):
            connection.close()
        if self._server is not None:
            self._server.close()

    async def close(self) -> None:
        """Close all connections, wait for the disk writes in flight, and close the log.

        If the call is cancelled, the writer thread still finishes the writes and closes the log.
        """
        self.halt()
        await self._log_writer.close()
        if self._server is not None:
            await self._server.wait_closed()

    # --- requests, from connections and from this process

    @property
    def store_version(self) -> int:
        """The active store version."""
        return self._store.replica.version

    @property
    def cluster(self) -> str:
        return self._machine.cluster

    @property
    def capabilities(self) -> Capabilities:
        """This server's statement to its clients."""
        return OWN._replace(store_version=self.store_version, cluster=self._machine.cluster)

    def _restate(self) -> None:
        if (capabilities := self.capabilities) != self._stated:
            self._stated = capabilities
            for connection in self._connections:
                connection.state_capabilities()

    def submit(self, kind: int, data: bytes, reply: Reply, source: Hashable = None) -> int:
        """Start a request, and return its request number.

        `reply` is called once with the response, after this method has returned. If the response is
        no longer needed, pass the request number to `forget`; `reply` may then never be called.
        `source` is the request's connection, or None for this process.
        """
        store = self._store
        if not self._machine.takes_part or (store.machine.problem and _needs_state(kind, data)):
            self._loop.call_soon(reply, store.refusal or self._absence())
            return 0
        if not self._gate.is_open and kind in (RequestKind.WAIT, RequestKind.WATCH):
            number = next(self._relay_numbers)
            self._gate.run(partial(self._resubmit, kind, data, reply), number)
            return number
        self.schedule_flush()
        data, reply = self.objects.intercept(kind, data, reply)
        if kind == RequestKind.WRITE:
            self._writes.submit(number := next(self._relay_numbers), data, reply, source)
        elif kind == RequestKind.READ:
            self._reads.add(number := store.confirm(self._loop.time()), data, reply, source)
            self._waiting[number] = partial(self._reads.confirmed, number)
        elif kind == RequestKind.WAIT:
            number = -self._claim_waiters.wait(data, reply)
        elif kind == RequestKind.WATCH:
            number = -self._watches.watch(data, reply)
        elif kind in self.handlers or (kind == RequestKind.STALE and data.startswith(ADMIN_PREFIX)):
            return self._spawn(self.handlers.get(kind, self.admin.handle), data, reply)
        elif kind == RequestKind.STALE and data != STATUS_REQUEST:
            self._reads.add(number := next(self._relay_numbers), data, reply, source)
            self._loop.call_soon(self._reads.start, number)
        else:
            self._loop.call_soon(reply, self.status() if kind == RequestKind.STALE else Done(b""))
            return 0
        return number

    def _resubmit(self, kind: int, data: bytes, reply: Reply) -> None:
        try:
            self.submit(kind, data, reply)
        except WireError as error:
            reply(Refused(str(error)))

    def _execute(self, data: bytes, reply: Reply) -> None:
        now = self._loop.time()
        number = self._store.execute(data, now)
        self.timings.requested(number, now)
        self.track(number, reply)

    def track(self, number: int, reply: Reply) -> None:
        """Call `reply` with the response to a request that was made directly to the store."""
        self._waiting[number] = reply
        self.schedule_flush()

    def _spawn(
        self, handler: Callable[[bytes], Awaitable[Answer]], data: bytes, reply: Reply
    ) -> int:
        async def respond() -> None:
            reply(await handler(data))

        number = next(self._relay_numbers)
        task = self._relayed[number] = self._loop.create_task(respond())
        task.add_done_callback(lambda _: self._relayed.pop(number))
        return number

    def status(self) -> Answer:
        """Return the response to `STATUS_REQUEST`."""
        if not self._machine.takes_part:
            return self._store.refusal or self._absence()
        return Done(
            encode_status(self._status(), self._machine.absent_servers, self._machine.own_servers)
        )

    def _status(self) -> ClusterStatus:
        """Return this server's view of the cluster.

        The `has_quorum` field is always False here; the client fills in the real value.
        """
        raft, servers = self._store.raft, self._machine.servers

        def name(server: str) -> str:
            return servers[server].name if server in servers else server_name(server)

        members = raft.configuration
        voters = {*members.voters, *members.voters_outgoing}
        return ClusterStatus(
            None if raft.leader is None else name(raft.leader),
            tuple(sorted(map(name, voters))),
            tuple(sorted(map(name, members.learners))),
            has_quorum=False,
        )

    def _absence(self) -> Answer:
        """Return the response of a server that does not participate in Raft."""
        if self._machine.is_removed:
            return Retry(f"{self._machine.name} was removed from the cluster")
        if name := self._machine.copy_of:
            return Refused(f"{name} runs on a copy of this server's directory")
        return Retry(
            "the server is starting: checking for a clone that runs from a copy of its directory"
        )

    def forget(self, number: int) -> None:
        """Stop waiting to respond to the request `number`, whose response is no longer needed."""
        self._gate.cancel(number)
        if number < 0:
            self._claim_waiters.forget(-number)
        elif number in self._relayed:
            self._relayed[number].cancel()
        elif self._reads.forget(number):
            pass
        elif number in self._waiting:
            self._waiting[number] = lambda _: None
        else:
            self._writes.forget(number)

    # --- the state machine

    def schedule_flush(self) -> None:
        """Schedule one call of `_flush`, which handles the state machine's pending outputs.

        Do nothing if a call is already scheduled.
        """
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._flush)

    def defer(self, callback: Callable[[], None]) -> None:
        """Run `callback` when the server next processes the outputs of its state machine.

        The callback runs after committed entries are applied, and before responses are sent. Data
        that the callback queues for a client is therefore sent in the same socket write as the
        responses.
        """
        self._deferred.append(callback)
        self.schedule_flush()

    async def until(self, condition: Callable[[], bool], timeout: float | None = None) -> bool:
        """Wait until `condition` holds, the timeout expires or the server stops.

        The condition is checked after each batch of inputs to the store, and whenever the known
        servers change. Return whether it holds.
        """
        with suppress(TimeoutError):
            async with timeouts.timeout(timeout):
                while not self.is_over and not condition():
                    self._conditions[future := self._loop.create_future()] = condition
                    try:
                        await future
                    finally:
                        del self._conditions[future]
        return condition()

    def _check_conditions(self) -> None:
        for future, condition in self._conditions.items():
            if not future.done():
                try:
                    if self.is_over or condition():
                        future.set_result(None)
                except Exception as error:  # noqa: BLE001 - `until` raises it
                    future.set_exception(error)

    def schedule_member(self) -> None:
        """Schedule a call of `_flush`, and make that call also process pending gossip outputs."""
        self._is_member_due = True
        self.schedule_flush()

    def take_in(self, receive: Callable[[bytes], None], data: bytes) -> None:
        """Pass incoming `data` to `receive`, then send the resulting responses and Raft messages.

        The responses and messages are sent by the next scheduled flush, in one batch. They are sent
        immediately instead if there is nothing to batch: no flush is scheduled yet, and at most one
        read or write is pending.
        """
        if self._is_scheduled:
            receive(data)
            return
        self._is_scheduled = True
        try:
            receive(data)
        finally:
            self._is_scheduled = False
        if len(self._waiting) > 1:
            self.schedule_flush()
        else:
            self._flush()

    def _flush(self) -> None:
        """Process the replicated state machine's pending outputs.

        Responses to clients are sent first, then messages to other servers. Disk writes start last.
        """
        if self.is_over:
            self._write_answers()
            return
        self._send_outputs()
        if self._log_writer.pending and (seq := self._log_writer.flush()) is not None:
            # The write is already durable, so its acknowledgement need not wait for the loop.
            self._store.persisted(seq, self._loop.time())
            self._send_outputs()
            if self._log_writer.pending:
                self.schedule_flush()
        self._wake_by(self._store.next_timeout())
        if self._conditions:
            self._check_conditions()

    def _send_outputs(self) -> None:
        """Drain the state machine's outputs: send responses and messages, and queue disk writes."""
        self._is_scheduled = True  # outputs produced in the meantime are handled below
        try:
            store = self._store
            while True:
                while (output := store.poll()) is not None:
                    self.take(output)
                if self._deferred:
                    self._deferred.pop(0)()
                elif self._gate.waiting and self._gate.is_open:
                    self._gate.release()
                else:
                    break
            if self._is_member_due:
                self._is_member_due = False
                self._pump()
            if (store.has_advanced or not self._watches.is_idle) and self._gate.is_open:
                self._report_changes()
            self.objects.flush()
        finally:
            self._is_scheduled = False
        if self._deferred:  # handling the gossip outputs has applied more entries
            self.schedule_flush()
        if self._answered:
            self._write_answers()
        if self._peers.outgoing:
            self._peers.flush()

    def _report_changes(self) -> None:
        self._store.has_advanced = False
        self._watches.answer()
        if self._store.replica.version != self._stated.store_version:
            self._restate()

    def _write_answers(self) -> None:
        answered, self._answered = self._answered, []
        for client in answered:
            client.write_frames()

    def take(self, output: object) -> None:
        """Handle one output of the state machine.

        Raft messages and log writes are queued, so a flush must be in progress or scheduled.
        """
        if type(output) is SendMessage:  # faster than `match`, whose class patterns are slow
            data = frame(encode(message := output.message))
            self.timings.sent[message.to] += len(data)
            self._peers.queue(message, data)
        elif type(output) is Persist:
            self._log_writer.append(output)
        elif type(output) is EntriesCommitted:
            pass  # the store has applied the entries
        elif type(output) is Answered:
            if output.request == self.timings.request:
                self.timings.answered(output.answer, self._loop.time())
            self._waiting.pop(output.request)(output.answer)
        elif type(output) is SaveBootstrapState:
            self._log_writer.save(output)
        else:
            if isinstance(output, LeaderChanged):
                self._watches.is_idle = False
                self._writes.leader_changed()
                self.timings.leader_changed(output, self._loop.time())
            if text := narrate(output):
                self._logger.log(level_of(output), "%s: %s", self._machine.name, text)
            if (refusal := self._store.refusal) is not None:
                self._watches.refuse(refusal)
            self._restate()

    def _written(self, seq: int) -> None:
        self._store.persisted(seq, self._loop.time())
        self._flush()

    def _bootstrap_state_saved(self, number: int) -> None:
        self._machine.bootstrap_state_saved(number, self._loop.time())
        self.schedule_member()

    # --- other servers

    def _lost(self, server: str) -> None:
        self._store.unreachable(server, self._loop.time())
        self.schedule_flush()

    def servers_changed(self) -> None:
        """Handle a change in the known servers or their addresses."""
        self._peers.servers_changed()
        self._check_conditions()

    def admit(self, greeting: Hello) -> bool:
        """Return whether to accept Raft messages from the sender of the handshake `greeting`."""
        self._machine.connected(greeting.id, self._loop.time())
        admitted = self._machine.admit(greeting.id, greeting.cluster, self._loop.time())
        self.schedule_member()
        return admitted

    def receive(self, server: str, body: bytes) -> None:
        """Handle a Raft message from the peer `server`. The caller is `take_in`, which flushes.

        Raises:
            WireError: The message is malformed, or names a different server as its sender.
        """
        try:
            message = decode(body)
        except DecodeError as error:
            raise WireError(str(error)) from None
        if message.source != server:
            raise WireError("a server sent a message with another server's ID")
        self.timings.received[server] += len(body)
        self._store.receive(message, self._loop.time())

    def connected(self, connection: InboundConnection) -> None:
        """Register a connection; close it immediately if the server has stopped (see `halt`)."""
        self._connections[connection] = None
        if self.is_over:
            connection.close()
        else:
            self.limiter.entered(connection)

    def refuse(self, kind: int, data: bytes) -> Answer | None:
        """Return an error response if the replica denies another node's request; otherwise None.

        See `Replica.refuse`.
        """
        return self._store.replica.refuse(kind, data)

    def cover(self, kind: int, answer: Answer) -> Answer:
        """Return the response to send to a remote client.

        The response is normally `answer`. Some replicas, such as Consul's, do not send the results
        of blocking queries (`Replica.tells_waiting` is false). The response to a blocking query is
        then empty, and only signals that the result may have changed.
        """
        is_covered = kind == RequestKind.WAIT and not self._store.replica.tells_waiting
        return Done(b"") if is_covered and isinstance(answer, Done) else answer

    def answered(self, client: Answering) -> None:
        """Schedule a flush that sends the responses that are queued on the connection `client`."""
        self._answered.append(client)
        self.schedule_flush()

    def disconnected(self, connection: InboundConnection) -> None:
        """Stop tracking a closed connection, so that it no longer counts towards any limit."""
        self._connections.pop(connection, None)
        self.limiter.left(connection)


def _needs_state(kind: int, data: bytes) -> bool:
    """Return whether a server that has halted or diverged must refuse a request."""
    if kind == RequestKind.STALE:
        return data != STATUS_REQUEST and not data.startswith(ADMIN_PREFIX)
    return kind in (RequestKind.WRITE, RequestKind.READ, RequestKind.WAIT, RequestKind.WATCH)
