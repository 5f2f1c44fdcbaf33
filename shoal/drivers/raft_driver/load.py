"""Detects overload, and servers that cannot keep up with their cluster."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from math import inf
from typing import Any, Final, Protocol

from attrs import define, evolve

from raft import PeerStatus, ProgressState, Status
from raft.sessions.requests import OUTSTANDING_MAX
from raft.statemachine import Applier, FailureCode, ReplicatedStateMachine
from shoal.drivers.raft_driver.reads import Read, Reads, barrier

#: A follower is reported from this round on, if it has been behind for two request timeouts.
_ROUNDS_MAX: Final = 3
#: Losses of the same entries that are unlikely to be chance.
_LOSSES_MAX: Final = 4
#: Bytes per second. Entries that are not known to be lost may be crossing a link this slow.
_RATE_MIN: Final = 16_000
_SIZE_ADVICE: Final = (
    "check the transport's size limit, or use `CallTransport` with a `size_max` below it"
)


class _Runner(Protocol):
    machine: ReplicatedStateMachine
    applier: Applier[Any]
    reads: Reads
    failures: dict[str, int]

    @property
    def pending(self) -> int: ...
    def read(self, read: Read) -> Read: ...


@define
class _CatchUp:
    """A follower's rounds of replication, as in the Raft dissertation, 4.2.1.

    A round ends at `goal`, the commit index of its start. One that fits between two samples shows
    that the follower has caught up.
    """

    since: float
    goal: int
    rounds: int = 1
    snapshots: int = 0
    is_slow: bool = False
    snapshot_from: int = -1  # the match index during the last snapshot


class LoadMonitor:
    """Follows one server, on the loop. Call `update` about once per election timeout.

    Attributes:
        lag_problem: Why this server is too far behind to serve, or "".
        progress_at: When the application was last seen to have applied an entry.
    """

    def __init__(self, runner: _Runner) -> None:
        self._runner = runner
        self.lag_problem = ""
        self.progress_at = self._overloaded_at = -inf
        self._applied = self._refusals = self._timeouts = 0
        self._is_slow = self._reads_time_out = False
        self._probe: Read | None = None
        self._followers: dict[str, _CatchUp] = {}
        self._behind_since: dict[str, float] = {}
        self._stalls: dict[str, str] = {}

    def update(self) -> str:
        """Take a sample. Return a warning if the server is overloaded or slow, and otherwise ""."""
        runner, now = self._runner, time.monotonic()
        machine = runner.machine
        timeout = machine.settings.request_timeout
        if self._applied != runner.applier.index:
            self._applied, self.progress_at = runner.applier.index, now
        self._is_slow = machine.apply_delay() > (timeout / 2 if self._is_slow else timeout)
        self._check_reads()
        status = machine.raft.status()
        self._check_followers(status, now)
        self._check_stalls(status, now)
        self.lag_problem = self._find_lag_problem()
        refusals = runner.failures[FailureCode.BUSY]
        delay = max(machine.command_delay(), machine.apply_delay())
        queues = machine.command_queue, runner.reads.queue
        if refusals != self._refusals or any(queue.has_excess(machine.now) for queue in queues):
            self._refusals, self._overloaded_at = refusals, now
        elif delay < timeout / 2:
            return ""
        return (
            f"commands take {delay:.2f} s; queued commands: {queues[0].length}; queued reads:"
            f" {queues[1].length}; requests refused since the start: {refusals}"
        )

    def check_slow_reads(self) -> str:
        """Return a warning if a read since the last call was slow, and otherwise ""."""
        reads = self._runner.reads
        seconds, reads.longest = reads.longest, 0.0
        if seconds < reads.queue.timeout / 5:
            return ""
        return f"a read or backup took {seconds:.1f} s, and delayed commands and lock renewals"

    def problems(self) -> Iterator[str]:
        """Yield the problems that do not affect this server's readiness."""
        timeout = self._runner.machine.settings.request_timeout
        is_overloaded = time.monotonic() - self._overloaded_at < timeout
        if (is_overloaded or self._is_slow) and not self.lag_problem:
            yield "this server is overloaded"
        for peer, state in self._followers.items():
            if stall := self._stalls.get(peer):
                yield f"{peer!r} responds, but {stall}"
            elif state.rounds >= _ROUNDS_MAX and time.monotonic() - state.since > 2 * timeout:
                what = "keeps needing snapshots" if state.snapshots > 2 else "does not catch up"
                yield f"{peer!r} {what}: check its link, disk and application"

    def _find_lag_problem(self) -> str:
        machine = self._runner.machine
        raft = machine.raft
        # Overload delays all servers alike, so the leader stays ready. But if it is behind by more
        # than all servers can have in flight, the others are faster.
        in_flight = OUTSTANDING_MAX * len(raft.configuration.members) + self._runner.pending
        if raft.leader == raft.id and raft.commit_index - self._applied <= in_flight:
            return ""
        if self._is_slow:
            return "the application is too far behind the log"
        return "this server is too far behind the leader" if self._reads_time_out else ""

    def _check_reads(self) -> None:
        """After a timeout, test whether a follower can read. It may not know how far it lags."""
        runner = self._runner
        raft, timeouts = runner.machine.raft, runner.failures[FailureCode.TIMEOUT]
        if raft.leader in (None, raft.id):
            self._reads_time_out = False
        elif self._probe is None and (self._reads_time_out or timeouts != self._timeouts):
            self._probe = runner.read(barrier())
            self._probe.add_done_callback(self._on_probed)
        self._timeouts = timeouts

    def _on_probed(self, probe: asyncio.Future[Any]) -> None:
        self._probe = None
        self._reads_time_out = getattr(probe.exception(), "code", None) is FailureCode.TIMEOUT

    def _check_stalls(self, status: Status, now: float) -> None:
        """Find the followers that respond, but store nothing."""
        silence_max = 3 * self._runner.machine.raft.config.election_timeout
        before, self._behind_since = self._behind_since, {}
        self._stalls = {}
        for peer in status.peers:
            if peer.match < status.last_index and peer.silent_for < silence_max:
                since = self._behind_since[peer.id] = before.get(peer.id, now)
                seconds = min(now - since, peer.stalled_for)
                self._stalls[peer.id] = self._explain_stall(peer, seconds)

    def _explain_stall(self, peer: PeerStatus, seconds: float) -> str:
        machine = self._runner.machine
        limit = max(machine.settings.request_timeout, 10 * machine.raft.config.election_timeout)
        if seconds < limit or peer.snapshot_rejected:  # A rejection has its own report.
            return ""
        if peer.state is ProgressState.SNAPSHOT:
            return f"stores no more of its snapshot: {_SIZE_ADVICE}; otherwise, check its disk"
        if peer.losses >= _LOSSES_MAX:
            return f"entry {peer.match + 1} does not reach it: {_SIZE_ADVICE}"
        if seconds < limit + (1 + peer.losses) * peer.inflight_size / _RATE_MIN:
            return ""
        return "stores no entries: check its disk, its application and the transport"

    def _check_followers(self, status: Status, now: float) -> None:
        before, self._followers = self._followers, {}
        for peer in status.peers:
            state = before.get(peer.id)
            if state is None or (peer.match >= state.goal and not state.is_slow):
                state = _CatchUp(now, status.commit_index)
            elif peer.match >= state.goal:
                state = evolve(
                    state, goal=status.commit_index, rounds=state.rounds + 1, is_slow=False
                )
            else:
                state.is_slow = True
            if peer.state is ProgressState.SNAPSHOT and peer.match != state.snapshot_from:
                state.snapshots, state.snapshot_from = state.snapshots + 1, peer.match
            self._followers[peer.id] = state
