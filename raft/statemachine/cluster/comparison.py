"""The comparison of digests that a server awaits after it restarts or joins, before it is ready.

The server obtains a read index and proposes a check. Only checks above that index count, because
they cover every command that the server has replayed. The wait ends once a majority reports this
server's digest, once all voters have reported, or after a timeout: voters may be down, or have no
digest. Without a majority, the comparison fails if a peer has reported another digest.

The timeout is counted in ticks, which are at least an election timeout apart. A digest that blocks
the thread therefore cannot use it up.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from enum import Enum, auto
from math import inf
from typing import Final

from raft.errors import ReadRefused
from raft.raft import Raft
from raft.statemachine.reasons import ROLL_BACK
from raft.statemachine.replicated.control import CHECK, control_entry
from raft.statemachine.replicated.state import ReplicaStatus

#: Ticks to wait for the other voters' digests, in addition to those that this server's has taken.
_TIMEOUT_TICKS: Final = 10


class _State(Enum):
    """The states, in order. The three before `CLOSED` can also change into each other."""

    UNOPENED = auto()  # No comparison has been required.
    READING = auto()  # awaits the read index
    WAITING = auto()  # awaits the digests
    FAILED = auto()  # The wait has ended, and a peer's digest differs.
    DISPUTED = auto()  # The wait has timed out, the record has a dispute, and no peer was seen.
    TIMED_OUT = auto()  # The server is ready, until a late digest differs.
    CLOSED = auto()


_PROBLEMS: Final = {
    **dict.fromkeys([_State.READING, _State.WAITING], "the digests have not been compared"),
    _State.DISPUTED: "the digests differed earlier, and the other voters with a state are down",
}


class Comparison:
    """One server's first comparison. `propose` sends an entry to the leader once.

    Attributes:
        differing: The voters whose latest digest differs from this server's, with its log index.
    """

    def __init__(self, raft: Raft, propose: Callable[[bytes, float], None]) -> None:
        self._raft = raft
        self._propose = propose
        self._state = _State.UNOPENED
        self.differing: dict[str, int] = {}
        self._has_live_peer = False
        self._read_index = 0
        self._ticks, self._ticks_max = 0, _TIMEOUT_TICKS
        self._tick_at = -inf
        self._commit_index = 0  # at the last tick that counted

    @property
    def is_open(self) -> bool:
        """Whether a comparison is needed, and has not cleared this server."""
        return self._state not in (_State.UNOPENED, _State.CLOSED)

    @property
    def has_failed(self) -> bool:
        """Whether the wait has ended with a mismatch. A later check can still resolve it."""
        return self._state is _State.FAILED

    @property
    def has_timed_out(self) -> bool:
        """Whether the wait has ended without a majority and without a mismatch."""
        return self._state is _State.TIMED_OUT

    @property
    def problem(self) -> str:
        """Why the comparison keeps this server from being ready, or ""."""
        if self._state is _State.FAILED:
            peer = min(self.differing)
            return (
                f"this server's application differs from that of {peer!r} at log index"
                f" {self.differing[peer]}: {ROLL_BACK}"
            )
        return _PROBLEMS.get(self._state, "")

    def open(self) -> None:
        """Require a comparison, unless this run has had one."""
        if self._state is _State.UNOPENED:
            self._state = _State.READING

    def close(self) -> None:
        if self.is_open:
            self._state = _State.CLOSED
            self.differing.clear()

    def on_read(self, index: int) -> bool:
        """Take a read index, and return whether `step` is now due."""
        if self._state is not _State.READING:
            return False
        self._state, self._read_index, self._tick_at = _State.WAITING, index, -inf
        return True

    def step(
        self, status: ReplicaStatus, own: Mapping[int, tuple[str, bytes]], applied: int, now: float
    ) -> float:
        """Continue, and return when to call again. `own` has this server's digests, by index."""
        own = {index: digest for index, digest in own.items() if index > self._read_index}
        if self._state is not _State.READING:
            self._compare(status, own)
        if self._state in (_State.READING, _State.WAITING):
            return self._wait(status, applied, now, has_digest=bool(own))
        if self.is_open:
            self._conclude(status)
        return inf

    def _wait(self, status: ReplicaStatus, applied: int, now: float, *, has_digest: bool) -> float:
        raft = self._raft
        if raft.leader is None:
            return inf
        if self._state is _State.WAITING and status.is_early:
            # The digest cannot be computed yet. If the state is current, it has had no command.
            if applied >= self._read_index:
                self.close()
            return now + raft.config.heartbeat_interval
        if now >= self._tick_at:
            self._tick_at = now + raft.config.election_timeout
            self._tick(status.name, applied, now, has_digest=has_digest)
            if self._ticks >= self._ticks_max:
                self._conclude(status)
        return self._tick_at

    def _tick(self, name: str, applied: int, now: float, *, has_digest: bool) -> None:
        raft = self._raft
        if self._state is _State.READING:
            with suppress(ReadRefused):  # The pending reads will provide an index.
                raft.read(now)
            return
        if not has_digest:
            check = control_entry(CHECK, name, raft.configuration.all_voters)
            first = max(applied, self._read_index) + 1
            if check in raft.entries(first, raft.last_index).payloads:
                self._ticks_max += 1  # The other voters may be as slow again.
                return
            self._propose(check, now)
        if applied >= self._commit_index:  # Otherwise, a report may be waiting in the log.
            self._commit_index = raft.commit_index
            self._ticks += 1

    def _conclude(self, status: ReplicaStatus) -> None:
        """Choose the state after a wait that has not cleared this server."""
        raft = self._raft
        if not self._has_live_peer:
            followers = [peer.id for peer in raft.status().peers if peer.match > self._read_index]
            self._has_live_peer = not self._peers().isdisjoint([raft.leader, *followers])
        if self.differing:
            self._state = _State.FAILED
        elif status.name in status.control.disputed and not self._has_live_peer:
            self._state = _State.DISPUTED
        else:
            self._state = _State.TIMED_OUT

    def _peers(self) -> set[str]:
        members = self._raft.configuration
        return set(members.all_voters) - {self._raft.id, *members.witnesses}

    def _compare(self, status: ReplicaStatus, own: Mapping[int, tuple[str, bytes]]) -> None:
        raft, control = self._raft, status.control
        peers = self._peers()
        # A peer that differs from a majority is no evidence for or against this server.
        trusted = peers.difference(control.diverged.get(status.name, ()))
        is_complete = not peers
        for check in control.checks.get(status.name, ()):
            if check.index not in own:
                continue
            label, digest = own[check.index]
            if check.agreed == (label, digest):
                self.close()
                return
            reports = {peer: each for peer, each in check.digests.items() if peer in trusted}
            for peer, (peer_label, peer_digest) in reports.items():
                self._has_live_peer = True
                if peer_label == label and peer_digest != digest:
                    self.differing.setdefault(peer, check.index)
                else:
                    self.differing.pop(peer, None)
            if check.digests.keys() >= {raft.id, *peers}:
                is_complete = True
        self.differing = {peer: at for peer, at in self.differing.items() if peer in trusted}
        if is_complete and self.differing:
            self._state = _State.FAILED
        elif is_complete:
            self.close()
