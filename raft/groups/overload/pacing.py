"""Paces the work that many groups of a host begin at the same time.

After a restart, every group holds an election. When a peer returns, every quiescent leader wakes to
update it. A group sends heartbeats until that work is done, so groups that all begin at once can
saturate a host, time out, and begin again without end. They therefore take turns.
Votes, leadership transfers and a new group's first election do not wait.

Beside each rule is a load that needs it.

1. A turn lasts until the group is quiescent again or has lost its campaign, and at most for an
   election timeout (`bench_groups SPEED`, when one host restarts).
2. The window, the number of turns at a time, follows the time that the slowest live peer takes to
   respond. It shrinks when frames queue at any of the hosts (`test_slow_hosts_become_ready`), and
   otherwise grows, however long the link is (`test_a_host_that_has_lost_its_disk`).
3. A campaign that lacks a live quorum waits in a queue of its own
   (`test_groups_without_a_quorum_delay_no_other`).

Source: RFC 6817 (LEDBAT) for the delay target.
"""

from __future__ import annotations

from collections import OrderedDict
from math import inf
from typing import Any, Final

from attrs import define

from raft.groups.group import Group
from raft.groups.identity import host_of
from raft.groups.replicas import Replicas
from raft.outputs import Role

#: With fewer turns, a cold start over a long link takes several round trips more.
_WINDOW_FIRST: Final = 32
#: The time that frames may spend in queues during a round trip, in election timeouts.
_DELAY_TARGET: Final = 0.125
#: The campaigns without a quorum that begin in one heartbeat interval.
_RETRIES_MAX: Final = 8


@define
class _Turn:
    """A group's turn.

    Attributes:
        window: The window when the turn began.
        awaited: The peers that have not responded.
    """

    began: float
    deadline: float
    window: float
    awaited: set[str]


class Pacer:
    """Decides when a group campaigns, and when a quiescent leader wakes for a peer that is back.

    Attributes:
        turns: The turns in progress, in the order of their deadlines.
        unheard: The hosts that have sent no frame since a turn awaited them, with that time.
    """

    def __init__(self, replicas: Replicas[Any]) -> None:
        self._replicas = replicas
        self.turns: dict[Group[Any], _Turn] = {}
        self.unheard: dict[str, float] = {}
        self._queue: OrderedDict[str, None] = OrderedDict()
        self._without_quorum: OrderedDict[str, None] = OrderedDict()
        self._retry_at = -inf  # of the campaigns without a quorum
        self._returned: dict[str, dict[str, None]] = {}  # the peers to report, by group
        self._window: float = _WINDOW_FIRST
        self._round_trip = inf  # the shortest since the host was last without turns

    @property
    def due(self) -> float:
        """When `run` must be called, unless a group is polled earlier."""
        due = self._retry_at if self._without_quorum else inf
        if self._queue and len(self.turns) < self._window:
            return -inf
        return min(due, next(iter(self.turns.values())).deadline) if self.turns else due

    # --- inputs

    def on_polled(self, group: Group[Any]) -> None:
        """End a group's turn if its work is done, and queue it if its election timer has fired."""
        raft = group.raft
        is_over = raft.is_quiescent or (raft.leader is None and raft.role is Role.FOLLOWER)
        if is_over and self.turns.pop(group, None) is not None:
            self._reset_if_idle()
        if group.elections.is_waiting and group.name not in self._without_quorum:
            self._queue[group.name] = None

    def on_reachable(self, group: Group[Any], server: str) -> None:
        """Report to a quiescent leader, in its turn, that `server` is back."""
        self._returned.setdefault(group.name, {})[server] = None
        self._queue[group.name] = None

    def on_frame(self, host: str) -> None:
        """Record that a host is alive, which may give campaigns a quorum."""
        if self.unheard.pop(host, None) is not None:
            self._queue.update(self._without_quorum)
            self._without_quorum.clear()

    def on_message(self, group: Group[Any], source: str, now: float) -> None:
        """Resize the window if this is the last response that the group's turn awaits."""
        if (turn := self.turns.get(group)) is None or source not in turn.awaited:
            return
        turn.awaited.remove(source)
        if not turn.awaited:
            self._round_trip = min(self._round_trip, now - turn.began)
            self._resize(group, turn, now - turn.began - self._round_trip)

    def _resize(self, group: Group[Any], turn: _Turn, delay: float) -> None:
        target = _DELAY_TARGET * group.raft.config.election_timeout
        if delay > target:
            self._window = max(1, min(self._window, turn.window * target / delay))
        elif self._queue:
            self._window = max(self._window, turn.window * (2 - delay / target))

    # --- turns

    def run(self, now: float) -> None:
        """End the turns that have timed out, and begin as many as the window allows."""
        turns, groups = self.turns, self._replicas.groups
        while turns and turns[group := next(iter(turns))].deadline <= now:
            del turns[group]
        while self._queue and len(turns) < self._window:
            name, _ = self._queue.popitem(last=False)
            returned = self._returned.pop(name, {})
            if name in groups:
                self._begin(groups[name], list(returned), now)
        if self._without_quorum and self._retry_at <= now:
            self._retry(now)
        self._reset_if_idle()

    def _reset_if_idle(self) -> None:
        if not (self.turns or self._queue):
            self._window, self._round_trip = _WINDOW_FIRST, inf

    def _begin(self, group: Group[Any], returned: list[str], now: float) -> None:
        raft, was_quiescent = group.raft, group.raft.is_quiescent
        for server in returned:
            if host_of(server) not in self._replicas.down:
                self._replicas.touch(group).reachable(server, now)
        if not group.elections.is_waiting and (raft.is_quiescent or not was_quiescent):
            return  # It has found a leader, or something else has woken it.
        peers = [voter for voter in raft.configuration.all_voters if voter != group.id]
        live = [peer for peer in peers if self._is_live(group, peer, returned, now)]
        for peer in peers:
            self.unheard.setdefault(host_of(peer), now)
        if group.elections.is_waiting:
            if 2 * len(live) < len(peers):
                self._without_quorum[group.name] = None
                return
            self._campaign(group, now)
            if not peers:
                return  # A sole voter sends no frames.
        self.turns.pop(group, None)  # `turns` stays in the order of the deadlines.
        deadline = now + raft.config.election_timeout
        self.turns[group] = _Turn(now, deadline, self._window, set(live))

    def _is_live(self, group: Group[Any], peer: str, returned: list[str], now: float) -> bool:
        """A host that has returned and is silent again counts as busy until it is reported down."""
        host, timeout = host_of(peer), group.raft.config.election_timeout
        is_silent = peer not in returned and now >= self.unheard.get(host, inf) + timeout
        return not (is_silent or host in self._replicas.down or peer in group.missing)

    def _retry(self, now: float) -> None:
        """Let a few groups without a quorum campaign, because only a response shows a change."""
        for _ in range(min(_RETRIES_MAX, len(self._without_quorum))):
            name, _ = self._without_quorum.popitem(last=False)
            group = self._replicas.groups.get(name)
            if group is not None and group.elections.is_waiting:
                self._retry_at = now + group.raft.config.heartbeat_interval
                self._campaign(group, now)

    def _campaign(self, group: Group[Any], now: float) -> None:
        group.elections.take_turn(now)
        self._replicas.touch(group).handle_timeout(now)  # It notices a new term or leader.
