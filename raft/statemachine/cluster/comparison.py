"""The comparison of digests that a server awaits after it restarts or joins, before it is ready.

The server obtains a read index and proposes a check. Only checks above that index count, because
they cover every command that the server has replayed. The wait ends once a majority reports this
server's digest, once all voters have reported, or after a timeout: voters may be down, or have no
digest. Without a majority, the comparison fails if the peers that reported agree on another digest.
Peers that also differ from each other are no evidence against this server. A dispute in the record
does not show that, because this server's previous run may have caused it.

The timeout is counted in ticks, which are at least an election timeout apart. A digest that blocks
the thread therefore cannot use it up.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from math import inf
from typing import Final

from raft.errors import ReadRefused
from raft.raft import Raft
from raft.statemachine.reasons import ROLL_BACK
from raft.statemachine.replicated.control import CHECK, control_entry
from raft.statemachine.replicated.state import ReplicaStatus

#: Ticks to wait for the other voters' digests, in addition to those that this server's has taken.
_TIMEOUT_TICKS: Final = 10


class Comparison:
    """One server's first comparison. `propose` sends an entry to the leader once.

    Attributes:
        is_open: Whether a comparison is needed, and has not cleared this server.
        differing: The voters whose latest digest differs from this server's, with its log index.
    """

    def __init__(self, raft: Raft, propose: Callable[[bytes, float], None]) -> None:
        self._raft = raft
        self._propose = propose
        self.is_open = False
        self.differing: dict[str, int] = {}
        self._has_opened = False
        self._read_index = inf
        self._ticks_left = _TIMEOUT_TICKS
        self._tick_at = -inf
        self._commit_index = 0  # at the last tick that counted
        self._peers_differ = False  # from each other, in the last check with two of their digests
        self._has_live_peer = False
        self._is_disputed = False  # in the record

    @property
    def has_failed(self) -> bool:
        """Whether the wait has ended with a mismatch. A later check can still resolve it."""
        return self.is_open and not self._ticks_left and bool(self.differing)

    @property
    def has_timed_out(self) -> bool:
        """Whether the wait has ended without a majority and without a mismatch."""
        return self.is_open and not self.problem

    @property
    def problem(self) -> str:
        """Why the comparison keeps this server from being ready, or ""."""
        if self.has_failed:
            peer = min(self.differing)
            return (
                f"this server's application differs from that of {peer!r} at log index"
                f" {self.differing[peer]}: {ROLL_BACK}"
            )
        if self.is_open and self._ticks_left:
            return "the digests have not been compared"
        if self.is_open and self._is_disputed and not self._has_live_peer:
            return "the digests differed earlier, and the other voters with a state are down"
        return ""

    def open(self) -> None:
        """Require a comparison, unless this run has had one."""
        if not self._has_opened:
            self.is_open = self._has_opened = True

    def close(self) -> None:
        self.is_open = False
        self.differing.clear()

    def on_read(self, index: int) -> bool:
        """Take a read index, and return whether `step` is now due."""
        if self._read_index != inf:
            return False
        self._read_index = index
        self._tick_at = -inf
        return True

    def step(
        self, status: ReplicaStatus, own: Mapping[int, tuple[str, bytes]], applied: int, now: float
    ) -> float:
        """Continue, and return when to call again. `own` has this server's digests, by index."""
        own = {index: digest for index, digest in own.items() if index > self._read_index}
        if self._read_index != inf:
            self._compare(status, own)
        due = self._wait(status, applied, now, has_digest=bool(own))
        if self.is_open and not self._ticks_left:
            self._conclude(status.name, now)
        return due

    def _wait(self, status: ReplicaStatus, applied: int, now: float, *, has_digest: bool) -> float:
        raft = self._raft
        if not (self.is_open and self._ticks_left) or raft.leader is None:
            return inf
        if self._read_index != inf and status.is_early:
            # The digest cannot be computed yet. If the state is current, it has had no command.
            if applied >= self._read_index:
                self.close()
            return now + raft.config.heartbeat_interval
        if now >= self._tick_at:
            self._tick_at = now + raft.config.election_timeout
            self._tick(status.name, applied, now, has_digest=has_digest)
        return self._tick_at

    def _tick(self, name: str, applied: int, now: float, *, has_digest: bool) -> None:
        raft = self._raft
        if self._read_index == inf:
            with suppress(ReadRefused):  # The pending reads will provide an index.
                raft.read(now)
            return
        if not has_digest:
            check = control_entry(CHECK, name, raft.configuration.all_voters)
            first = int(max(applied, self._read_index)) + 1
            if check in raft.entries(first, raft.last_index).payloads:
                self._ticks_left += 1  # The other voters may be as slow again.
                return
            self._propose(check, now)
        if applied >= self._commit_index:  # Otherwise, a report may be waiting in the log.
            self._commit_index = raft.commit_index
            self._ticks_left -= 1

    def _conclude(self, name: str, now: float) -> None:
        raft = self._raft
        if self._peers_differ:
            self.close()
            if not self._is_disputed:  # If reports are missing, the next check records the dispute.
                self._propose(control_entry(CHECK, name, raft.configuration.all_voters), now)
        elif not self._has_live_peer:
            followers = [peer.id for peer in raft.status().peers if peer.match > self._read_index]
            self._has_live_peer = not self._peers().isdisjoint([raft.leader, *followers])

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
            comparable = [each for each in reports.values() if each[0] == label]
            if len(comparable) > 1:
                self._peers_differ = len(set(comparable)) > 1
            if check.digests.keys() >= {raft.id, *peers}:
                is_complete = True
        self.differing = {peer: at for peer, at in self.differing.items() if peer in trusted}
        self._is_disputed = status.name in control.disputed
        if is_complete:
            self._ticks_left = 0
            self.is_open = bool(self.differing)
