"""Handling of membership requests, which add a server to the cluster or remove a server.

Any server except a witness can submit these requests. If `Settings.forwarding` is false, only the
leader can. A request is retried when the leader changes.

A request is sent to the leader, which appends the request to its log. Once that entry is applied,
the same leader makes the configuration changes. The leader adds a new server as a learner, and
promotes the learner once the learner has caught up. The requesting server resends the request until
its own cluster configuration reflects the requested change, or until the request fails or times
out. A later request that conflicts with it supersedes it.

The leader removes a voter only after a majority of the remaining voters has responded. Otherwise it
appends a refusal, from which the requesting server learns the outcome. When an addition times out,
the requesting server and the leader each undo it, in case the other one has failed. While a learner
catches up, the leader appends progress reports, which restart the default timeout on both.

Source: Raft dissertation 4.2.1.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from enum import IntEnum
from math import inf
from random import Random
from typing import Any

import msgpack
from attrs import astuple, define, evolve, field, frozen

from raft import messages
from raft.entries import Entries
from raft.errors import RaftError
from raft.membership.changes import (
    AddLearner,
    Change,
    ChangeRefused,
    PromoteLearner,
    RemoveMember,
    SingleChange,
    UpdateMember,
)
from raft.membership.configuration import Configuration
from raft.promotion import CatchUp, Readiness
from raft.raft import Raft
from raft.statemachine.outputs import FailureCode, Output, RequestCompleted, RequestFailed
from raft.statemachine.reasons import HOW_TO_JOIN, REMOVED, Failure, explain_timeout, refused
from raft.statemachine.replicated.state import MEMBERSHIP
from raft.statemachine.requests.outbox import Outbox
from raft.statemachine.settings import STALL_TIMEOUT
from raft.status import Status

_NONCE_BYTES = 8
_RECENT_MAX = 128
#: Seconds between two progress reports.
_REPORT_INTERVAL = STALL_TIMEOUT / 10
_TIMED_OUT = Failure(FailureCode.TIMEOUT, "the membership change timed out")
#: What `raft.discovery.server_id` appends to a name.
_ID_SUFFIX = re.compile(r"\.[0-9a-f]{12}$")
_SUPERSEDED = "a later request for {} has superseded this one"
_NO_QUORUM = (
    "removing {} would leave no live majority of voters: remove the failed servers first, or pass"
    " force=True"
)


class Mode(IntEnum):
    """The variant of an entry. Servers that do not know a mode ignore the entry."""

    NORMAL = 0
    FORCE = 1
    """Remove the server even if no live majority remains."""
    UNDO = 2
    """Remove the server only if it is a learner, and allow its ID to be added again."""
    REFUSED = 3
    """Not a request: the leader has refused to remove the server."""
    PROGRESS = 4
    """Not a request: the learner is catching up."""
    FOREIGN = messages.FOREIGN
    """Not a request: the learner belongs to another cluster."""
    MISADDRESSED = messages.MISADDRESSED
    """Not a request: a server with another ID receives the learner's messages."""


REJECTIONS: dict[int, str] = {
    Mode.FOREIGN: "{} belongs to another cluster: start it with empty storage and no `initial`",
    Mode.MISADDRESSED: "messages for {} reach a server with another ID: check its ID and address",
}


@frozen
class Goal:
    """The outcome that a membership request asks for: that `server` is a voter, or is removed.

    An `address` or `metadata` of None leaves the current value unchanged.

    The constructor raises `ValueError` or `TypeError` for an invalid field.
    """

    server: str
    is_member: bool
    address: str | None = None
    metadata: bytes | None = None
    mode: Mode = field(default=Mode.NORMAL, converter=Mode)

    def __attrs_post_init__(self) -> None:
        UpdateMember(self.server, address=self.address, metadata=self.metadata)

    def encode(self, nonce: bytes) -> bytes:
        """Return the payload of the log entry that requests this membership change."""
        fields = astuple(self)
        return MEMBERSHIP + nonce + bytes(msgpack.packb(fields if self.mode else fields[:-1]))

    @classmethod
    def decode(cls, entry: bytes) -> Goal | None:
        """Decode a request to add or remove a server; None if the entry cannot be decoded."""
        try:
            fields = msgpack.unpackb(entry[1 + _NONCE_BYTES :], max_array_len=8, max_map_len=0)
            return cls(*fields)
        except (ValueError, TypeError):
            return None

    def next_step(self, configuration: Configuration) -> SingleChange | None:
        """Return the next change that this goal requires, or None if `configuration` meets it."""
        server = self.server
        if self.mode is Mode.UNDO:
            return RemoveMember(server, keep_id=True) if server in configuration.learners else None
        if not self.is_member:
            return RemoveMember(server) if server in configuration.members else None
        if server not in configuration.members:
            return AddLearner(server, address=self.address, metadata=self.metadata)
        has_address = self.address in (None, configuration.addresses.get(server, ""))
        if not has_address or self.metadata not in (None, configuration.metadata.get(server, b"")):
            return UpdateMember(server, address=self.address, metadata=self.metadata)
        return None if server in configuration.voters else PromoteLearner(server)

    def includes(self, other: Goal) -> bool:
        """Return whether pursuing this goal also meets `other`, a goal for the same server."""
        return (
            self.is_member == other.is_member
            and other.address in (None, self.address)
            and other.metadata in (None, self.metadata)
            and (self.mode is Mode.FORCE or other.mode in (self.mode, Mode.UNDO))
        )

    def conflicts_with(self, other: Goal) -> bool:
        return self.server == other.server and not (self.includes(other) or other.includes(self))

    def refusal_of_name(self, configuration: Configuration) -> str:
        """Return why a removal is refused, if it gives a member's name instead of its ID."""
        ids = [id_ for id_ in configuration.members if _ID_SUFFIX.sub("", id_) == self.server]
        if self.is_member or not ids or self.server in ids:
            return ""
        return f"{self.server!r} is a name, not a server ID: pass {' or '.join(map(repr, ids))}"

    def refusal_in_groups(self, configuration: Configuration) -> str:
        """Return why a server that `raft.groups.Groups` manages refuses this goal, if it does."""
        members, server = configuration.members, self.server
        if server in members:
            return ""
        if self.is_member:
            return f"no host would start the server {server!r}: use `Groups.add_replica`"
        if any(member.rpartition("#")[0] == server for member in members):
            return f"{server!r} is a host, not a server ID: use `Groups.remove_replica`"
        return ""

    def undone(self) -> Goal:
        """Return the goal that removes the learner that this goal has added."""
        return Goal(self.server, False, mode=Mode.UNDO)


@define
class _Request:
    """A membership request that was submitted at this server.

    Attributes:
        is_committed: Whether this server has applied the log entry that carries the request. Until
            the entry is applied, this server's configuration may be out of date, and so cannot show
            whether the request has succeeded.
        is_new: Whether the server to add was not a member when that entry was first applied.
        is_refused: Whether the leader has refused the removal.
        is_superseded: Whether a conflicting request was committed after this one.
        own_term: The term in which this server was the leader when the request was made, or 0.
        original: The goal that timed out, if `goal` now undoes it.
        failure: The outcome at the deadline.
    """

    number: int
    goal: Goal
    context: Any
    deadline: float
    own_term: int = 0
    is_committed: bool = False
    is_new: bool = False
    is_refused: bool = False
    is_superseded: bool = False
    original: Goal | None = None
    failure: Failure = _TIMED_OUT


@define
class _Assignment:
    """A committed request to add or remove a server, which the leader of term `term` executes."""

    goal: Goal
    term: int
    began: float
    deadline: float
    is_new: bool
    reported_at: float
    catch_up: CatchUp | None = None
    was_too_slow: bool = False
    is_rejected: bool = False


class Membership:
    """Tracks one server's membership requests. On the leader, also executes all servers' requests.

    `rng` generates the nonce that makes each request's log entry unique. `unsupported` returns why
    a server cannot apply the log, "" if it can, or None if the server has not published its
    versions yet.

    Attributes:
        pending: The requests submitted at this server, keyed by the payloads of their log entries.
        due: When `handle_timeout` must be called next; infinite if there is nothing to do.
    """

    def __init__(
        self,
        raft: Raft,
        outbox: Outbox,
        rng: Random,
        emit: Callable[[Output], None],
        timeout: float,
        unsupported: Callable[[str], str | None],
    ) -> None:
        self._unsupported = unsupported
        self._raft = raft
        self._outbox = outbox
        self._rng = rng
        self._emit = emit
        self._timeout = timeout
        self.pending: dict[bytes, _Request] = {}
        self._assignments: dict[str, _Assignment] = {}
        # The latest requests in the log. None marks a superseded one, whose copies are ignored.
        self._recent: dict[bytes, Goal | None] = {}
        self.due = inf

    def request(self, number: int, goal: Goal, context: Any, now: float) -> None:
        """Ask the leader to add or remove `goal.server`, and start the request's timeout."""
        raft = self._raft
        own_term = raft.term if raft.leader == raft.id else 0
        self._submit(_Request(number, goal, context, now + self._timeout, own_term), now)

    def _submit(self, request: _Request, now: float) -> None:
        entry = request.goal.encode(self._rng.randbytes(_NONCE_BYTES))
        self.pending[entry] = request
        self._outbox.add(entry, now)
        self.due = min(self.due, now + self._raft.config.heartbeat_interval)

    def on_applied(self, entries: Entries, last: int, now: float) -> None:
        """Handle the membership requests among `entries`, which are applied up to `last`."""
        for index, entry in entries.commands():
            if entry[:1] == MEMBERSHIP and index <= last:
                self._on_entry(entry, entries.term_at(index), now)

    def on_rejected(self, server: str, mode: Mode, now: float) -> None:
        """Report why a new server rejects this leader, unless it also responds."""
        raft, assignment = self._raft, self._assignments.get(server)
        if assignment is not None and not assignment.is_rejected:
            timeout = raft.config.election_timeout
            if any(
                peer.id == server and peer.silent_for >= timeout for peer in raft.status().peers
            ):
                assignment.is_rejected = self._report(assignment.goal, mode, now)

    def _on_entry(self, entry: bytes, term: int, now: float) -> None:
        """Handle an applied log entry that requests the addition or removal of a server."""
        raft, goal = self._raft, self._recent.get(entry, Goal.decode(entry))
        if goal is None:
            return
        if goal.mode >= Mode.REFUSED:
            self._on_report(goal.server, goal.mode, now)
            return
        is_new = goal.is_member and goal.server not in raft.configuration.members
        if (request := self.pending.get(entry)) is not None and not request.is_committed:
            request.is_committed, request.is_new = True, is_new
        self._supersede(entry, goal)
        if self._is_leader_of(term):
            known = self._assignments.get(goal.server)
            if known is None or known.term != term or not known.goal.includes(goal):
                deadline = now + self._timeout
                self._assignments[goal.server] = _Assignment(goal, term, now, deadline, is_new, now)
            else:
                known.is_rejected = False
            self.due = min(self.due, now + raft.config.heartbeat_interval)

    def _supersede(self, entry: bytes, goal: Goal) -> None:
        """Record a request, and end the earlier ones that conflict with it."""
        recent = self._recent
        for earlier, other in recent.items():
            if other is not None and other.conflicts_with(goal):
                recent[earlier] = None
                if (request := self.pending.get(earlier)) is not None and not request.original:
                    request.is_superseded, request.is_new = True, False
        recent[entry] = goal
        if len(recent) > _RECENT_MAX:
            del recent[next(iter(recent))]

    def _on_report(self, server: str, mode: Mode, now: float) -> None:
        if mode is Mode.PROGRESS:
            self._restart_timeouts(server, now)
        for request in self.pending.values():
            if not request.is_committed or request.goal.server != server:
                continue
            if mode is Mode.REFUSED and request.goal == Goal(server, False):
                request.is_refused = True
            elif mode in REJECTIONS and request.goal.is_member:
                request.deadline, request.failure = now, refused(REJECTIONS[mode].format(server))

    def _restart_timeouts(self, learner: str, now: float) -> None:
        tasks: list[_Request | _Assignment] = [*self.pending.values(), *self._assignments.values()]
        for task in tasks:
            is_addition = task.goal.is_member and task.goal.server == learner
            if is_addition and self._timeout == STALL_TIMEOUT:
                task.deadline = now + STALL_TIMEOUT

    def handle_timeout(self, now: float) -> None:
        """Propose the next changes if this server leads, and emit its requests' outcomes."""
        if now < self.due:
            return
        for server, assignment in list(self._assignments.items()):
            if not self._pursue(assignment, now):
                del self._assignments[server]
        for entry, request in list(self.pending.items()):
            outcome = self._outcome(request, now)
            if type(outcome) is RequestCompleted and not self._is_durable(request.goal):
                outcome = self._await_durability(request, now)
            if outcome is None:
                continue
            del self.pending[entry]
            self._outbox.discard(entry)
            if request.is_new and now >= request.deadline and isinstance(outcome, RequestFailed):
                deadline = now + self._raft.config.forward_limit
                goal, number, context = request.goal, request.number, request.context
                undo = _Request(number, goal.undone(), context, deadline, original=goal)
                undo.failure = request.failure
                self._submit(undo, now)
            else:
                self._emit(outcome)
        is_busy = self.pending or self._assignments
        self.due = now + self._raft.config.heartbeat_interval if is_busy else inf

    def fail_all(self, failure: Failure, now: float) -> None:
        """Fail the pending requests, except those that have already succeeded."""
        raft = self._raft
        for entry, request in list(self.pending.items()):
            self._outbox.discard(entry)
            outcome = self._outcome(request, now)
            if type(outcome) is RequestCompleted and not self._is_durable(request.goal):
                if failure is REMOVED:
                    continue
                if raft.id in raft.configuration.members:  # `Groups` discards a removed server.
                    outcome = None
            del self.pending[entry]
            self._emit(outcome or failure.of(request.number, request.context, indeterminate=True))

    def _is_durable(self, goal: Goal) -> bool:
        """Return whether the voters can elect a leader after a restart, without former voters.

        One voter that has stored the configuration as committed tells the others in an election.
        """
        raft, server = self._raft, self._raft._server  # noqa: SLF001
        voters = raft.configuration.all_voters
        if raft.id in voters:
            return server.durability.has_stored_configuration
        # A majority of an even number of voters is also a majority of the previous voters.
        is_needed = len(voters) % 2 and goal.mode is not Mode.FORCE
        return not is_needed or server.elections.peer_commit >= raft.configuration_index

    def _await_durability(self, request: _Request, now: float) -> RequestFailed | None:
        raft, request.is_new = self._raft, False
        if now >= request.deadline:
            return request.failure.of(request.number, request.context, indeterminate=True)
        if raft.id not in raft.configuration.all_voters:
            raft._server.elections.exchange_commit()  # noqa: SLF001
        return None

    def _is_leader_of(self, term: int) -> bool:
        return (self._raft.leader, self._raft.term) == (self._raft.id, term)

    def _pursue(self, assignment: _Assignment, now: float) -> bool:
        """Propose a request's next change, if possible; return whether it is still pending."""
        raft = self._raft
        if assignment.is_new and now >= assignment.deadline:
            assignment.goal, assignment.is_new = assignment.goal.undone(), False
            assignment.deadline = now + self._timeout
        step = assignment.goal.next_step(raft.configuration)
        if now >= assignment.deadline or not self._is_leader_of(assignment.term):
            return False
        if step is None:
            return not self._stays_met(assignment.goal)
        if self._refusal(step):
            return False
        if not self._keeps_quorum(assignment, now):
            is_waiting = now - assignment.began < raft.config.election_timeout
            return is_waiting or not self._report(assignment.goal, Mode.REFUSED, now)
        if not isinstance(step, PromoteLearner) or (
            self._has_caught_up(assignment, now) and self._unsupported(step.id) == ""
        ):
            with suppress(RaftError):  # Another change or a leadership transfer is in progress.
                raft.change([step], now)
        return True

    def _stays_met(self, goal: Goal) -> bool:
        """Return False if a change for an earlier request is about to undo `goal`."""
        core = self._raft._core  # noqa: SLF001
        return goal.next_step(core.configuration_at(core.log.last_index)[1]) is None

    def _keeps_quorum(self, assignment: _Assignment, now: float) -> bool:
        """Return False for a removal that too few of the other voters have responded since."""
        raft, goal = self._raft, assignment.goal
        if goal != Goal(goal.server, False) or goal.server not in raft.configuration.voters:
            return True
        within = min(now - assignment.began, raft.config.election_timeout)
        return raft.status().keeps_quorum(without=goal.server, within=within)

    def _report(self, goal: Goal, mode: Mode, now: float) -> bool:
        """Append a report on a request; return whether the log has accepted it."""
        try:
            self._raft.propose(evolve(goal, mode=mode).encode(bytes(_NONCE_BYTES)), now)
        except RaftError:
            return False
        return True

    def _has_caught_up(self, assignment: _Assignment, now: float) -> bool:
        raft = self._raft
        rounds = assignment.catch_up or CatchUp(
            assignment.goal.server, raft.config.election_timeout
        )
        status = raft.status()
        readiness = rounds.observe(status, now)
        assignment.catch_up = None if readiness is Readiness.TOO_SLOW else rounds
        # A learner that is slower than the writes advances forever.
        assignment.was_too_slow |= readiness is Readiness.TOO_SLOW
        if readiness is Readiness.CATCHING_UP and not assignment.was_too_slow:
            self._report_progress(assignment, status, now)
        return readiness is Readiness.READY

    def _report_progress(self, assignment: _Assignment, status: Status, now: float) -> None:
        goal, elapsed = assignment.goal, now - assignment.reported_at
        [learner] = (peer for peer in status.peers if peer.id == goal.server)
        is_due = learner.stalled_for < _REPORT_INTERVAL <= elapsed
        if is_due and self._report(goal, Mode.PROGRESS, now):
            assignment.reported_at = now

    def _refusal(self, step: SingleChange) -> str:
        """Return why the current configuration forbids the change `step`, or "" if it does not.

        The result is always "" while the configuration is joint. A joint configuration is
        temporary, so the request should wait instead of failing.
        """
        configuration = self._raft.configuration
        try:
            configuration.successor(Change([step]), reuse_ids=self._raft.config.reuse_ids)
        except ChangeRefused as error:
            return "" if configuration.is_joint else str(error)
        return ""

    def _outcome(self, request: _Request, now: float) -> RequestCompleted | RequestFailed | None:  # noqa: PLR0911
        """Return the outcome of a membership change request, or None while it is pending."""
        number, context, configuration = request.number, request.context, self._raft.configuration
        timed_out = request.failure.of(number, context, indeterminate=True)
        if request.is_committed:
            step = request.goal.next_step(configuration)
            if isinstance(step, PromoteLearner) and (reason := self._unsupported(step.id)):
                request.deadline, request.failure = now, refused(reason)
                return request.failure.of(number, context, indeterminate=True)
            if reason := request.goal.refusal_of_name(configuration):
                return refused(reason).of(number, context)
            if step is None and self._stays_met(request.goal):
                # The learner may have been promoted just before the addition was undone.
                is_undone = request.original and request.original.next_step(configuration)
                return timed_out if is_undone else RequestCompleted(number, None, context)
            if request.is_refused:
                # A copy of a forwarded request may still reach a leader that has a live majority.
                is_open = not self._is_leader_of(request.own_term)
                failure = refused(_NO_QUORUM.format(request.goal.server))
                return failure.of(number, context, indeterminate=is_open)
            superseded = _SUPERSEDED.format(request.goal.server) if request.is_superseded else ""
            if refusal := superseded or (step and self._refusal(step)):
                # The failure is indeterminate, because a resent entry may still reach a leader
                # whose configuration allows the step.
                return refused(refusal).of(number, context, indeterminate=True)
        if now < request.deadline:
            return None
        explained = explain_timeout(self._raft, timed_out.reason, HOW_TO_JOIN)
        return evolve(timed_out, reason=explained.reason)
