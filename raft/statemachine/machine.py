"""The replicated state machine, which connects the log of a `Raft` to an application.

The state machine outputs the work that the application must do, in log order. Each such output is
called a task. Examples are applying commands and restoring a snapshot. The state machine also
decides when to take a snapshot, and matches requests to results. The state machine never calls the
application itself, and has no sockets, clock, threads or disk.

Source: Raft dissertation 5.1 (snapshots), 6.3 (sessions) and 6.4 (read-only queries).
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import cached_property
from math import inf
from random import Random
from typing import Any, Final

from attrs import evolve

from raft.arguments import TIME_MAX, check_change, check_time, check_type
from raft.codec import DecodeError, decode
from raft.config import Config
from raft.entries import Entries, LogId, LogIds
from raft.errors import Drop, NotLeader, ProposalDropped, ReadRefused
from raft.membership.changes import AddVoter, Change, SingleChange
from raft.membership.configuration import Configuration
from raft.messages import AppendEntries, Message, Propose
from raft.outputs import (
    ConfigurationChanged,
    EntriesCommitted,
    MessageRejected,
    Persist,
    ProposalsExpired,
    ProposalsLost,
    ReadFailed,
    ReadReady,
    SendMessage,
    SnapshotChunkRequested,
    SnapshotDamaged,
    SnapshotInstalled,
    SnapshotNeeded,
)
from raft.raft import DEFAULT_CONFIG, Raft
from raft.statemachine.clock import unstamped
from raft.statemachine.commands import Commands
from raft.statemachine.control import CONTROL, HOLD, UNDECLARED, Control, control_entry
from raft.statemachine.driver import LoadableStorage, load, pump
from raft.statemachine.initial import InitialState, first_configuration, first_state
from raft.statemachine.membership import Goal, Membership, Mode
from raft.statemachine.monitor import Monitor
from raft.statemachine.origin import Origin
from raft.statemachine.outbox import Outbox
from raft.statemachine.outputs import (
    Apply,
    Output,
    Query,
    RequestCompleted,
    RequestFailed,
    Restore,
    TakeSnapshot,
    Task,
)
from raft.statemachine.settings import DEFAULT_SETTINGS, Settings
from raft.statemachine.snapshots import Snapshots
from raft.statemachine.state import (
    INTERNAL,
    MEMBERSHIP,
    ReplicaStatus,
    Results,
    milliseconds,
    request_entry,
)
from raft.statemachine.tail import LogTail
from raft.statemachine.timekeeper import Timekeeper
from raft.stored import (
    NOTHING_STORED,
    Snapshot,
    SnapshotData,
    SnapshotFile,
    Stored,
    for_application,
)

#: Maximum number of bytes that the session header adds to a command in a log entry's payload.
ENTRY_OVERHEAD: Final = 44

_NO_STATUS: Final = ReplicaStatus()
_OUTCOMES: Final = (RequestCompleted, RequestFailed)
_WITH_ENTRIES: Final = (AppendEntries, Propose)
_WITNESS: Final = "a witness has no application state: send the request to another server"


class ReplicatedStateMachine:
    """One server of a replicated service. Like `Raft`, this class performs no I/O.

    The driver, which is the code that performs the I/O, takes outputs from `poll`. The driver sends
    each `SendMessage`. The driver writes each `Persist` to disk, and calls `persisted` once the
    write is durable. A `Task` output is work for the application. The driver runs the tasks in
    order with `Applier.run`, and calls `finished` after each task. Methods such as `submit` return
    a request number. For each request number, `poll` later returns one `RequestCompleted` or
    `RequestFailed`. `poll` also returns the events of `Raft`, which the driver may ignore. If
    snapshots are streamed from files (`Stored.streaming`), the driver must respond to each
    `SnapshotChunkRequested` by calling `snapshot_chunk_read`.

    Examples:
        >>> from random import Random
        >>> from raft import Persist
        >>> from raft.statemachine import Applier, RequestCompleted, Task
        >>> class Total:
        ...     value = 0
        ...     def apply(self, index, command):
        ...         self.value += int(command)
        ...         return self.snapshot()
        ...     def snapshot(self):
        ...         return b"%d" % self.value
        ...     def restore(self, data):
        ...         self.value = int(data)
        >>> applier = Applier(Total())
        >>> server = ReplicatedStateMachine("n1", rng=Random(), now=0.0, initial=["n1"])
        >>> request = server.submit(b"5", 0.0)
        >>> for now in (0.0, 2.0):  # the server elects itself after an election timeout
        ...     server.handle_timeout(now)
        ...     while (output := server.poll()) is not None:
        ...         if isinstance(output, Persist):
        ...             server.persisted(output.seq, now)  # after writing and syncing it
        ...         elif isinstance(output, Task):
        ...             server.finished(output, applier.run(output), now)
        ...         elif isinstance(output, RequestCompleted):
        ...             print(output.result)
        b'5'

    Args:
        id: The server's id. A server that lost its disk must use a new id.
        config: The settings of Raft.
        rng: The only source of randomness: `Random()` in production.
        now: The current time, in seconds on a monotonic clock.
        storage: The durable log, such as a `shoal.disk.LogDirectory` or a `raft.wal.WalStorage`.
            The server starts from its contents, and `pump` writes to it.
        stored: The log and the snapshot, for a driver that loads and writes them itself.
        settings: The snapshot policy, timeouts and limits.
        initial: The members of a new cluster, given as a list of voter IDs, as a mapping from voter
            IDs to addresses, or as a `Configuration`. The argument is ignored unless `stored` is
            empty, so the cluster's first members can pass the same value at every start. Leave
            `initial` empty for a server that joins later.
        initial_state: The data that a new cluster starts from: an `Applier.backup`, or a snapshot
            of the application, as bytes or chunks. Every server restores it. Like `initial`, it is
            read only if `stored` is empty. All first members must pass the same bytes.
        first_index: Log indexes start above this value, and above those of a backup.
        initial_version: The version of a snapshot, if the application supports several.
        snapshot_due: A function without side effects that decides when to take a snapshot. If
            given, the function is called instead of `Settings.is_snapshot_due`, with the same
            arguments.
        status: The result of `Applier.status()`. Required if the application has
            `supported_versions`, `time_from_version` or `state_digest`.

    Raises:
        ValueError: Both `storage` and `stored` are given.

    Attributes:
        raft: The server's `Raft`, from which you can read state such as `leader` and `status()`.
            Never call its `poll`, `propose`, `propose_many`, `forward`, `read` or `compact`.
        settings: The snapshot policy, timeouts and limits.
        now: The latest time that this object has accepted as a `now` argument, in seconds.
        is_managed: Whether `raft.groups.Groups` starts this cluster's servers, and so `add_server`
            and `change` refuse new voters.
    """

    def __init__(
        self,
        id: str,  # noqa: A002  # as in `Raft`
        config: Config = DEFAULT_CONFIG,
        *,
        rng: Random,
        now: float,
        storage: LoadableStorage | None = None,
        stored: Stored = NOTHING_STORED,
        settings: Settings = DEFAULT_SETTINGS,
        initial: Configuration | Iterable[str] = (),
        snapshot_due: Callable[[int, int, int], bool] | None = None,
        status: ReplicaStatus = _NO_STATUS,
        initial_state: bytes | Iterable[bytes] | None = None,
        first_index: int = 1,
        initial_version: int | None = None,
    ) -> None:
        check_type(settings, Settings, "settings")
        self._own_storage, stored = storage, load(storage, stored)
        initial = first_configuration(initial)
        state = first_state(initial, initial_state, first_index, initial_version)
        self.settings = settings
        self.is_managed = False
        # Followers forward their control entries, whatever they do with commands.
        self._forwards = settings.forwarding or bool(status.supported or status.digested)
        self.raft = raft = Raft(id, self._adjusted(config), rng=rng, now=now, stored=stored)
        raft.may_replay = settings.starts_empty
        self.now = now
        self._tail = LogTail(raft.entries(1, raft.last_index)) if status.records_origin else None
        # Passed on, and dropped, with the first task.
        self._first: dict[str, Any] = {"stored": stored, "tail": self._tail}
        self._unapplied_size = 0
        self._outputs: deque[Output] = deque()
        # Request numbers start above an earlier process's numbers, if it used the same clock.
        self._number = milliseconds(now) << 20
        # The number and the context of `execute` requests, by term and index.
        self._proposals: dict[tuple[int, int], tuple[int, Any]] = {}
        # Queries that wait for a read index, by Raft's read number, and queries that the driver has
        # received.
        self._reads: dict[int, Query] = {}
        self._queries: dict[int, Query] = {}
        # The last index covered by a queued task, and by a finished task.
        self._dispatched = self._applied = min(stored.applied, raft.last_index)
        self._is_witness = id in raft.configuration.witnesses
        emit, self._outbox, nonces = self._outputs.append, Outbox(raft), _nonces(raft, rng, now)
        self._origin = Origin(raft, nonces, status) if status.records_origin else None
        self._commands = Commands(self._outbox, nonces, emit)
        self._snapshots = Snapshots(raft, emit, snapshot_due or settings.is_snapshot_due)
        self._monitor = Monitor(raft, emit, settings.digest_interval)
        self._timekeeper = Timekeeper(raft)
        self._membership = Membership(
            raft, self._outbox, nonces, emit, settings.membership_timeout, self._monitor.unsupported
        )
        if stored.snapshot is not None and stored.applied <= stored.snapshot.index:
            self._applied = 0
            self._restore(stored.snapshot)
            if self._origin is not None and stored.snapshot.term > 1:
                self._origin.is_hidden = stored.snapshot.file is not None
        if initial.members and not (raft.term or raft.last_index):
            self._bootstrap(initial, state, status)
        self._leadership = (raft.leader, raft.term, raft.configuration_index)
        self.update(status, now)

    def _bootstrap(
        self, members: Configuration, state: InitialState | None, status: ReplicaStatus
    ) -> None:
        raft, now = self.raft, self.now
        if state is None:
            raft.bootstrap(members, now)
        else:
            data = self._keep(state.snapshot(status))
            raft.bootstrap(members, now, state=data, index=state.index, commands=state.commands)

    def _keep(self, chunks: Iterator[bytes]) -> SnapshotData | SnapshotFile:
        """Return the chunks of the first snapshot in the form that `Raft.bootstrap` accepts."""
        return b"".join(chunks)

    # --- queries

    @cached_property  # A subclass may assign an attribute of this name.
    def storage(self) -> LoadableStorage | None:
        """The constructor's argument `storage`."""
        return self._own_storage

    @property
    def applied_index(self) -> int:
        """The index of the last log entry that the application's state is known to include."""
        return self._applied

    @property
    def control(self) -> Control:
        """The record of versions and digests, as of `applied_index`."""
        return self._monitor.status.control

    @property
    def supported_versions(self) -> tuple[int, int]:
        """The lowest and the highest version that this server's application supports."""
        status = self._monitor.status
        return status.supported.get(status.name, UNDECLARED)

    @property
    def problem(self) -> str:
        """Why this server fails requests: it has halted or diverged. "" if it is ready to serve."""
        return self._monitor.problem

    def may_promote(self, server: str) -> bool:
        """Return whether a learner is known to support the versions that are active."""
        return self._monitor.unsupported(server) == ""

    def check_invariants(self) -> None:
        """Assert the internal invariants; for tests."""
        self.raft.check_invariants()
        assert self._applied <= self._dispatched <= self.raft.applied_index

    # --- outputs and time

    def pump(
        self,
        now: float,
        send: Callable[[str, bytes], object],
        *,
        handle: Callable[[Output], object] | None = None,
    ) -> list[RequestCompleted | RequestFailed]:
        """Call `raft.statemachine.pump` with this server's storage.

        Raises:
            ValueError: The server was constructed without `storage`.
        """
        if self._own_storage is None:
            raise ValueError(
                "the server has no storage: pass `storage` to its constructor, or call"
                " `raft.statemachine.pump`"
            )
        return pump(self, now, send, self._own_storage, handle=handle)

    def poll(self) -> Output | None:
        """Remove and return the oldest queued output; return None if the queue is empty."""
        if self._outputs:
            return self._outputs.popleft()
        # Raft is polled only when the queue is empty, so that Raft can batch as much as possible
        # into each message and write.
        output = self.raft.poll()
        if output is None:
            return None
        if type(output) is SendMessage:
            if self._origin is not None:
                output.message.origin = self._origin.stamp
            return output
        if type(output) is EntriesCommitted:
            self._dispatched += len(output.entries.payloads)
            self._unapplied_size += output.entries.size
            self._outputs.append(Apply(output.entries, **self._first))
            self._first.clear()
        elif type(output) is not Persist:
            self._translate(output)
            if type(output) is SnapshotNeeded:  # Handled here; the driver gets only the task.
                return ReplicatedStateMachine.poll(self)
        else:
            if self._tail is not None:
                self._tail.on_persist(output, self._applied)
            if output.snapshot is not None:
                self._snapshots.writes.append((output.seq, output.snapshot.index))
        return output

    def next_timeout(self) -> float | None:
        """Return the time at which `handle_timeout` is due, or None if no timer is running."""
        due = self.raft.next_timeout()
        own = min(self._monitor.due, self._timekeeper.due)
        if self._commands.pending or self._membership.due != inf:
            own = min(own, self._outbox.due, self._commands.due, self._membership.due)
        return due if own == inf or (due is not None and due <= own) else own

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due at `now`; an early call is harmless."""
        now = self._clock(now)
        self.raft.handle_timeout(now)
        self._follow_leader()
        if self._monitor.due <= now:
            self._monitor.step(self._applied, now)
        if self._timekeeper.due <= now:
            self._timekeeper.handle_timeout(now)
        commands, membership, outbox = self._commands, self._membership, self._outbox
        if commands.pending or commands.registration is not None or membership.due != inf:
            commands.handle_timeout(now)
            commands.send(now)
            membership.handle_timeout(now)
            outbox.handle_timeout(now)

    # --- inputs from the driver

    def receive(self, message: Message | bytes, now: float) -> None:
        """Handle a peer's message, given as an object or as bytes from `raft.codec.encode`.

        Bytes that are not a message are dropped and reported by `MessageRejected`. While more than
        `Settings.unapplied_max` committed entries are waiting to be applied, `AppendEntries` and
        `Propose` messages are dropped silently.
        """
        now = self._clock(now)
        if isinstance(message, bytes):
            try:
                message = decode(message)
            except DecodeError as error:
                self.raft.stats.reject(error.reason)
                self._outputs.append(MessageRejected("", "bytes", error.reason))
                return
        origin = self._origin
        if origin is not None and origin.is_hidden and getattr(message, "origin", None):
            return  # It may come from another cluster. The sender retransmits.
        if origin is not None and origin.is_foreign(message):
            self.raft.stats.reject("another cluster")
            kind = type(message).__name__
            self._outputs.append(MessageRejected(message.source, kind, "another cluster"))
            return
        if (
            self._dispatched > self._applied
            and type(message) in _WITH_ENTRIES
            and self._is_overloaded
        ):
            return  # The sender retransmits, as after a lost message.
        self.raft.receive(message, now)
        self._follow_leader()

    def persisted(self, seq: int, now: float) -> None:
        """Report that every `Persist` up to and including number `seq` is durable."""
        self.raft.persisted(seq, self._clock(now))
        if self._snapshots.writes:
            self._snapshots.persisted(seq)
        self._follow_leader()

    def unreachable(self, peer: str, now: float) -> None:
        """Report a failed connection to a peer; see `Raft.unreachable`.

        This call is optional unless the cluster uses `quiesce`.
        """
        self.raft.unreachable(peer, self._clock(now))
        self._follow_leader()

    def reachable(self, peer: str, now: float) -> None:
        """Report that a peer is reachable again. This call is optional; see `Raft.reachable`."""
        self.raft.reachable(peer, self._clock(now))

    def quiesce(self, now: float) -> bool:
        """Stop heartbeats and timers if the Raft group is idle; see `Raft.quiesce`.

        The call returns False and has no effect while a submitted command or a membership change is
        pending.
        """
        now = self._clock(now)
        return self._membership.due == inf and not self._commands.pending and self.raft.quiesce(now)

    def snapshot_chunk_read(
        self, request: SnapshotChunkRequested, chunk: bytes, now: float
    ) -> None:
        """Pass in the bytes that the driver read from a snapshot file for `request`.

        If the file is missing, truncated or damaged, the server emits `SnapshotDamaged` and takes a
        new snapshot. See `Raft.snapshot_chunk_read`.
        """
        now = self._clock(now)
        try:
            self.raft.snapshot_chunk_read(request, chunk, now)
        except ValueError:
            self.raft.snapshot_failed(request.header.to, now, damaged=True)

    def finished(self, task: Task, result: Any, now: float) -> None:
        """Report that the application has run an `Apply`, `Query`, `TakeSnapshot` or `Restore`.

        Args:
            task: The task, as `poll` returned it.
            result: The value that `Applier.run` returned for the task.
            now: The current time.

        Raises:
            ValueError: The task was already reported, or the task is an `Apply` and an earlier
                `Apply` or `Restore` has not been reported yet.
            TypeError: `task` is not a `Task`, or the result of an `Apply` or `TakeSnapshot` has the
                wrong type.
        """
        if now is not self.now:
            now = self._clock(now)
        if type(task) is Apply:
            self._on_applied(task.entries, result, now)
            self._unapplied_size -= task.entries.size
        elif type(task) is Query:
            _check_open(task.request in self._queries, task)
            del self._queries[task.request]
            if self._monitor.problem:
                self._fail_query(task, self._monitor.problem)
            elif isinstance(result, Exception):
                self._fail_query(task, f"the application's query raised {result!r}")
            else:
                self._outputs.append(RequestCompleted(task.request, result, task.context))
        elif type(task) is TakeSnapshot:
            _check_open(task == self._snapshots.task, task)
            if self._is_witness and self._monitor.is_early:
                result = b""  # It never sees an activation, but must compact its log.
            self._snapshots.finished(task.index, result, now)
            if self._snapshots.wanted > task.index:
                self._snapshots.start_if_due(self._applied, self._dispatched)
        elif type(task) is Restore:
            self._on_restored(task, result, now)
        else:
            raise TypeError(f"task must be a Task, not {type(task).__name__}")

    def update(self, status: ReplicaStatus, now: float) -> None:
        """Report a change of `SessionState.supported` or `digested` that no task has made."""
        monitor, now = self._monitor, self._clock(now)
        monitor.update(status, now)
        self._timekeeper.update(status, self._applied, now)
        if self._origin is not None:
            self._origin.update(status, now)
        self._commands.is_paused = monitor.is_early
        if monitor.problem:
            self._commands.fail_all(monitor.problem)
            for number, context in self._proposals.values():
                self._outputs.append(RequestFailed(number, monitor.problem, True, context))
            self._proposals.clear()
        if status.halted is not None:
            self._snapshots.fail(monitor.problem)
        monitor.step(self._applied, now)

    def set_digest_interval(self, seconds: float, now: float) -> None:
        """Change `Settings.digest_interval` without a restart."""
        self.settings = evolve(self.settings, digest_interval=seconds)
        self._monitor.interval = seconds
        self._monitor.step(self._applied, self._clock(now))

    def report_digest(
        self, name: str, index: int, digest: bytes, now: float, *, label: str = ""
    ) -> None:
        """Report a digest that `SessionState.start_digest` has left to the background.

        Only digests with the same `label` are compared.
        """
        check_type(label, str, "label")
        _check_bytes(digest, "digest")
        now = self._clock(now)
        self._monitor.report(name, index, label, digest, now)
        self._monitor.step(self._applied, now)

    def note_change(self, name: str, now: float) -> None:
        """Prefer the digest `name` if there are too many to compare all in each interval."""
        check_type(name, str, "name")
        self._clock(now)
        self._monitor.changed.add(name)

    def abandon(self, reason: str, now: float) -> list[RequestCompleted | RequestFailed]:
        """End every pending request before this server is discarded, and return the outcomes.

        A request whose result is not known fails with `reason`. Do not use the server afterwards.
        """
        self._commands.fail_all(reason)
        self._snapshots.fail(reason)
        self._membership.fail_all(reason, self._clock(now))
        for query in (*self._queries.values(), *self._reads.values()):
            self._fail_query(query, reason)
        for number, context in self._proposals.values():
            self._outputs.append(RequestFailed(number, reason, True, context))
        outputs = [each for each in self._outputs if isinstance(each, _OUTCOMES)]
        for pending in (self._outputs, self._queries, self._reads, self._proposals):
            pending.clear()
        return outputs

    # --- requests

    def submit(self, command: bytes, now: float, *, context: Any = None) -> int:
        """Submit a command for the servers to execute. The command takes effect at most once.

        Any server accepts commands, unless `Settings.forwarding` is false. The server forwards the
        command to the leader and retries until `Settings.request_timeout` expires. The request
        fails if this server is a witness, which is a voter without application state. Commands that
        are pending at the same time may be executed in any order.

        Args:
            command: The argument of the application's `apply`.
            now: The current time.
            context: Any value. It is returned in `RequestCompleted` or `RequestFailed`.

        Returns:
            The request number.

        Raises:
            ProposalDropped: The command is too large, too many commands are pending, or this server
                is the leader and more than `Settings.unapplied_max` committed entries are waiting
                to be applied. The subclass `NotLeader` is raised if `Settings.forwarding` is false
                and this server is not the leader.
        """
        _check_bytes(command, "command")
        if len(command) + ENTRY_OVERHEAD > self.raft.config.payload_size_max:
            raise ProposalDropped(Drop.TOO_LARGE)
        self._check_accepting(len(self._commands.pending))
        if self.raft.leader == self.raft.id:  # only the leader appends the command to its own log
            self._check_backlog()
        now, number = self._clock(now), self._next_number()
        if refusal := self._refusal:
            self._outputs.append(RequestFailed(number, refusal, False, context))
            return number
        self._commands.submit(number, command, context, now + self.settings.request_timeout)
        self._commands.send(now)
        return number

    def query(self, query: bytes, now: float, *, context: Any = None, lease: bool = False) -> int:
        """Evaluate a linearizable query on this server.

        The query sees the effect of every command that completed before this call.

        The request fails if no leader confirms the read within `Config.read_timeout`, if the
        application's `query` raises an exception, or if this server is a witness.

        Args:
            query: The argument of the application's `query`.
            now: The current time.
            context: Any value. It is returned in `RequestCompleted` or `RequestFailed`.
            lease: Whether a leader with a valid lease may skip the round of heartbeats that
                confirms the read; see `Raft.read`.

        Returns:
            The request number.

        Raises:
            ReadRefused: Too many queries are pending, or `lease` is true and lease reads are
                disabled.
        """
        _check_bytes(query, "query")
        if len(self._reads) + len(self._queries) >= self.settings.requests_max:
            raise ReadRefused("too many queries are pending (Settings.requests_max)")
        read = self.raft.read(self._clock(now), lease=lease)
        number = self._next_number()
        self._reads[read] = Query(number, query, context)
        return number

    def execute(self, request: bytes, now: float, *, context: Any = None) -> int:
        """Propose a request from a client that has its own `raft.sessions.ClientSession`.

        Only the leader accepts this call, and the request is neither forwarded nor retried. The
        client may resend the request to the same leader or a later leader, and the command is still
        executed at most once.

        Args:
            request: The request, as `raft.sessions` encodes it.
            now: The current time.
            context: Any value. It is returned in `RequestCompleted` or `RequestFailed`.

        Returns:
            The request number. If the request succeeds, its `RequestCompleted` contains the value
            that `Applier.apply` returned for the request.

        Raises:
            ProposalDropped: This server is not the leader (`NotLeader`), or cannot accept the
                proposal. For example, the proposal is too large, or too many entries are waiting to
                be committed or applied.
        """
        _check_bytes(request, "request")
        now = self._clock(now)
        if self._dispatched > self._applied:
            self._check_backlog()
        if self._monitor.problem or self._monitor.is_early:
            raise self._not_serving()
        if self._origin is not None:
            request = self._unmasked(self._origin, request)
        entry = self.raft.propose(request_entry(request, milliseconds(now)), now)
        self._number = number = self._number + 1
        self._proposals[entry.term, entry.index] = (number, context)
        return number

    def propose_internal(self, command: bytes, now: float) -> LogId:
        """Propose a command that the leader itself generates, such as a clock tick.

        The command is not retried, and no result is reported.

        Raises:
            ProposalDropped: This server is not the leader (`NotLeader`), or cannot accept the
                proposal. For example, the proposal is too large, or too many entries are waiting to
                be committed or applied.
        """
        _check_bytes(command, "command")
        now = self._clock(now)
        self._check_backlog()
        if self._monitor.problem or self._monitor.is_early:
            raise self._not_serving()
        return self.raft.propose(INTERNAL + command, now)

    def take_snapshot(self, now: float, *, context: Any = None) -> int:
        """Take a snapshot that covers every entry that this server knows to be committed.

        The request completes, with the snapshot's index, once such a snapshot is durable. It fails
        if the server has halted or the application skips the snapshot.

        Returns:
            The request number.
        """
        self._clock(now)
        number, halted = self._next_number(), self._monitor.status.halted
        if halted is not None:
            self._outputs.append(RequestFailed(number, halted.reason, False, context))
        else:
            self._snapshots.request(number, context, self._dispatched)
            self._snapshots.start_if_due(self._applied, self._dispatched)
        return number

    def hold_versions(self, held: bool, now: float, *, context: Any = None) -> int:
        """Hold back the activation of versions in the whole cluster, or allow it again.

        While activation is held, servers can be upgraded and can return to the previous release.
        Only the leader accepts this call.

        Returns:
            The request number.

        Raises:
            ProposalDropped: This server is not the leader (`NotLeader`), or cannot accept the
                proposal.
        """
        check_type(held, bool, "held")
        now = self._clock(now)
        if self._monitor.problem:
            raise self._not_serving()
        entry = self.raft.propose(control_entry(HOLD, self.control.hold_generation + 1, held), now)
        number = self._next_number()
        self._proposals[entry.term, entry.index] = (number, context)
        return number

    def add_server(
        self,
        server: str,
        now: float,
        *,
        address: str | None = None,
        metadata: bytes | None = None,
        context: Any = None,
    ) -> int:
        """Add a server as a learner, and promote it to a voter once it has caught up.

        The request completes when `server` is a voter. You can call this method on a follower too,
        unless `Settings.forwarding` is false. On a witness (a voter without application state), the
        request always fails. It also fails if `server` does not support the version in force.
        After a failure, the learner that the request has added is removed, and may be added again.

        Args:
            server: The id of the new server, or of a member whose address or metadata is to change.
            now: The current time.
            address: Stored in `Configuration.addresses`; None keeps the current address.
            metadata: Stored in `Configuration.metadata`; None keeps the current metadata.
            context: Any value. It is returned in `RequestCompleted` or `RequestFailed`.

        Returns:
            The request number.

        Raises:
            ProposalDropped: Too many membership changes are pending, or `Settings.forwarding` is
                false and this server is not the leader (`NotLeader`).
        """
        return self._request_membership(Goal(server, True, address, metadata), context, now)

    def remove_server(
        self, server: str, now: float, *, force: bool = False, context: Any = None
    ) -> int:
        """Request the removal of `server`, and return the number that identifies the request.

        If `Settings.forwarding` is true (the default), this method may be called on any server.
        Otherwise, call the method on the leader. The request fails if the method is called on a
        witness, which is a voter without application state.

        The request fails unless a majority of the remaining voters responds within an election
        timeout. With `force`, the server is removed anyway, and the cluster accepts no writes until
        that majority is back.
        """
        check_type(force, bool, "force")
        goal = Goal(server, False, mode=Mode.FORCE if force else Mode.NORMAL)
        return self._request_membership(goal, context, now)

    # --- inputs from operators; see the methods of `Raft`

    def bootstrap(self, configuration: Configuration, now: float) -> None:
        """Bootstrap a new cluster with the members in `configuration`.

        Passing the members to the constructor as `initial` is an alternative to this call.
        """
        self.raft.bootstrap(configuration, self._clock(now))
        self._follow_leader()

    def change(
        self,
        change: Change | Iterable[SingleChange],
        now: float,
        *,
        expected_index: int | None = None,
    ) -> LogId:
        """Propose a membership change; see `Raft.change`. Only the leader accepts this call."""
        change = check_change(change)
        for step in change.changes:
            if type(step) is AddVoter and (refusal := self._managed_refusal(Goal(step.id, True))):
                raise ValueError(refusal)
        log_id = self.raft.change(change, self._clock(now), expected_index=expected_index)
        self._follow_leader()
        return log_id

    def campaign(self, now: float) -> None:
        """Start an election without waiting for the election timeout."""
        self.raft.campaign(self._clock(now))
        self._follow_leader()

    def transfer(self, to: str, now: float) -> None:
        """Transfer leadership to another server."""
        self.raft.transfer(to, self._clock(now))
        self._follow_leader()

    def step_down(self, now: float) -> None:
        """Give up leadership, and ask a reachable follower to take over; see `Raft.step_down`."""
        self.raft.step_down(self._clock(now))
        self._follow_leader()

    def reload(self, config: Config, now: float) -> None:
        """Replace the `Config` without a restart."""
        self.raft.reload(self._adjusted(config), self._clock(now))
        self._follow_leader()

    # --- internals: requests

    def _adjusted(self, config: Config) -> Config:
        check_type(config, Config, "config")
        return evolve(config, forwarding=True) if self._forwards else config

    def _clock(self, now: float) -> float:
        """Advance `self.now` to `now`, but never backwards; return the resulting time."""
        if type(now) is not float or not self.now <= now <= TIME_MAX:
            now = max(self.now, check_time(now))
        self.now = now
        return now

    def _follow_leader(self) -> None:
        """React to a new leader, term or configuration. `poll` must not, because it only pops."""
        if self._origin is not None and self._origin.is_open:
            self._origin.step(self.now)
        if self._commands.pending or self._membership.pending:
            self._outbox.follow_leader(self.now)
        core = self.raft._core  # noqa: SLF001 - this runs after every input, and properties are slow
        leadership = (core.leader, core.term, core.configuration_index)
        if leadership != self._leadership:
            self._leadership = leadership
            self._timekeeper.update(self._monitor.status, self._applied, self.now)
            self._monitor.step(self._applied, self.now)

    def _unmasked(self, origin: Origin, request: bytes) -> bytes:
        if origin.stamp:
            return origin.to_log(request)
        snapshot = self.raft.snapshot
        if snapshot is not None and snapshot.file is not None and self._applied < snapshot.index:
            raise _too_many("the snapshot is still being restored")  # It may hold an origin.
        return request

    def _next_number(self) -> int:
        self._number += 1
        return self._number

    @property
    def _is_overloaded(self) -> bool:
        """Whether the committed entries that wait to be applied exceed the limits."""
        if self._monitor.status.halted is not None:
            # Nothing compacts the log any more, except a snapshot from the leader.
            return self.raft.log_size > self.settings.unapplied_bytes_max
        if self._unapplied_size > self.settings.unapplied_bytes_max:
            return True
        limit = self.settings.unapplied_max
        if self._dispatched - self._applied <= limit:
            return False
        snapshot = self.raft.snapshot  # The entries that a pending `Restore` covers do not count.
        return snapshot is None or self._dispatched - snapshot.index > limit

    @property
    def _refusal(self) -> str:
        return _WITNESS if self._is_witness else self._monitor.problem

    def _not_serving(self) -> ProposalDropped:
        leader = self.raft.leader
        error = NotLeader(None if leader == self.raft.id else leader)
        error.args = (self._monitor.problem or "no supported version has been activated yet",)
        return error

    def _check_accepting(self, pending: int) -> None:
        raft = self.raft
        if not self.settings.forwarding and raft.leader != raft.id:
            raise NotLeader(raft.leader)
        if pending >= self.settings.requests_max:
            raise _too_many("too many requests are pending (Settings.requests_max)")

    def _check_backlog(self) -> None:
        if self._is_overloaded:
            raise _too_many(
                "too many entries are waiting to be applied (Settings.unapplied_max or"
                " unapplied_bytes_max)"
            )

    def _request_membership(self, goal: Goal, context: Any, now: float) -> int:
        self._check_accepting(len(self._membership.pending))
        now, number = self._clock(now), self._next_number()
        if refusal := self._refusal or self._managed_refusal(goal):
            self._outputs.append(RequestFailed(number, refusal, False, context))
        else:
            self._membership.request(number, goal, context, now)
        return number

    def _managed_refusal(self, goal: Goal) -> str:
        members, server = self.raft.configuration.members, goal.server
        if not self.is_managed or server in members:
            return ""
        if goal.is_member:
            return f"no host would start the server {server!r}: use `Groups.add_replica`"
        if any(member.rpartition("#")[0] == server for member in members):
            return f"{server!r} is a host, not a server ID: use `Groups.remove_replica`"
        return ""

    # --- internals: events of Raft

    def _translate(self, event: Output) -> None:
        """Handle one output of `Raft`, for example by queuing a query or failing a request."""
        match event:
            case ReadReady(read):
                self._dispatch_query(self._reads.pop(read))
            case ReadFailed(read, reason):
                self._fail_query(self._reads.pop(read), reason.value)
            case SnapshotInstalled(snapshot) if snapshot.index > self._dispatched:
                self._restore(snapshot)
            case ProposalsLost(ids):
                self._fail_proposals(ids, indeterminate=False)
            case ProposalsExpired(ids):
                self._fail_proposals(ids, indeterminate=True)
            case ConfigurationChanged(configuration):
                self._is_witness = self._is_witness or self.raft.id in configuration.witnesses
                self.raft.may_replay = self.settings.starts_empty
            case SnapshotDamaged():
                self._snapshots.start(self._dispatched)
            case SnapshotNeeded() if self.raft.snapshot is None:
                self._snapshots.needed = self._snapshots.needed or self._dispatched
                self._snapshots.start(self._dispatched)
            case _:
                pass

    def _restore(self, snapshot: Snapshot) -> None:
        self._dispatched = snapshot.index
        self._outputs.append(Restore(for_application(snapshot), **self._first))
        self._first.clear()

    def _dispatch_query(self, query: Query) -> None:
        if refusal := self._refusal:
            self._fail_query(query, refusal)
        else:
            self._queries[query.request] = query
            self._outputs.append(query)

    def _fail_query(self, query: Query, reason: str) -> None:
        self._outputs.append(RequestFailed(query.request, reason, False, query.context))

    def _fail_proposals(self, ids: LogIds, *, indeterminate: bool) -> None:
        for index in range(ids.first, ids.last + 1):
            if (waiting := self._proposals.pop((ids.term, index), None)) is not None:
                number, context = waiting
                reason = "another leader took over"
                self._outputs.append(RequestFailed(number, reason, indeterminate, context))

    # --- internals: finished tasks

    def _on_applied(self, entries: Entries, results: Any, now: float) -> None:
        """Handle the results of the `Apply` task for `entries`.

        Complete the requests that waited for these entries. If a snapshot is due, queue a
        `TakeSnapshot` task.
        """
        status = None
        if type(results) is Results:
            results, status = results.values, results.status
            if status.halted is not None:
                self._on_halted(entries, results, status, now)
                return
        count = len(entries.payloads)
        last = self._applied + count
        if entries.first_index != self._applied + 1 or last > self._dispatched:
            _check_open(False, Apply(entries))
        if entries.marks:
            count -= len(entries.marks)
        if not isinstance(results, (tuple, list)) or len(results) != count:
            raise TypeError(f"result must be a tuple of length {count}: one element per command")
        self._applied = last
        snapshots = self._snapshots
        snapshots.size += entries.size
        if status is not None:
            self._on_status(entries, status, now)
        self._match(entries, results, now)
        snapshots.start_if_due(last, self._dispatched)

    def _on_status(self, entries: Entries, status: ReplicaStatus, now: float) -> None:
        for _, entry in entries.commands():
            if entry[:1] == CONTROL:
                self._monitor.on_committed(entry)
        if status.control.active != self.control.active:
            self._snapshots.wanted = max(self._snapshots.wanted, self._applied)
        self.update(status, now)

    def _on_halted(self, entries: Entries, results: Any, status: ReplicaStatus, now: float) -> None:
        assert status.halted is not None
        self._applied = max(self._applied, status.halted.index - 1)
        self._match(entries, results, now)
        self._on_status(entries, status, now)

    def _on_restored(self, task: Restore, result: object, now: float) -> None:
        index = task.snapshot.index
        if not isinstance(result, Results) or result.status.halted is None:
            _check_open(self._applied < index <= self._dispatched, task)
            self._applied, self._snapshots.size = index, 0
            self._commands.on_restored()
        self.raft.snapshot_restored(index, now)
        if self._origin is not None:
            self._origin.is_hidden = False
        if isinstance(result, Results):
            self.update(result.status, now)
            self._commands.send(now)

    def _match(self, entries: Entries, results: Iterable[object], now: float) -> None:
        proposals, commands = self._proposals, self._commands
        only_term = entries.runs[0][1] if len(entries.runs) == 1 else 0
        # The caller has compared the lengths, and `strict` would double the cost of `zip`.
        for (index, entry), result in zip(entries.commands(), results):  # noqa: B905
            term = only_term or entries.term_at(index)
            if proposals and (waiting := proposals.pop((term, index), None)):
                origin = None if type(result) is bytes else self._origin
                outcome = result if origin is None else origin.to_client(result)
                self._outputs.append(RequestCompleted(waiting[0], outcome, waiting[1]))
            elif entry[:1] == MEMBERSHIP:
                self._membership.on_applied(entry, term, now)
            elif commands.pending:
                commands.on_applied(unstamped(entry), result)
        if commands.pending:
            commands.send(now)


def _nonces(raft: Raft, rng: Random, now: float) -> Random:
    """An earlier process that applied a nonce has moved the log's end, and so had another seed."""
    position = (raft.term, raft.last_index, raft.term_at(raft.last_index))
    return Random(f"{rng.getrandbits(64)} {raft.id} {now} {position}")


def _check_bytes(value: object, name: str) -> None:
    if type(value) is not bytes:
        raise TypeError(f"{name} must be bytes, not {type(value).__name__}")


def _check_open(is_open: bool, task: Task) -> None:
    if not is_open:
        raise ValueError(f"{task} is not the next unfinished task: report each task once, in order")


def _too_many(message: str) -> ProposalDropped:
    error = ProposalDropped(Drop.TOO_MANY)
    error.args = (message,)
    return error
