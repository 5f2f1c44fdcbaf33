"""Finds out whether this server is much slower than the quorum, so that it can redirect clients.

A server's own delay cannot show that, because overload or slow disks may delay every server. A
server with a delay therefore starts a round: it asks the other voters to respond once they have
applied its newest entry. It is slow if it takes several times as long as a quorum of them.

A follower whose messages are lost gets no such response. It confirms the loss with an empty
proposal, which every leader answers.
"""

from __future__ import annotations

from math import inf
from typing import Final

from attrs import define, field

from raft.errors import NotLeader
from raft.messages import ProposeResponse, ReadIndexResponse, pace_probe
from raft.raft import Raft
from raft.sessions.replies import SLOW_SERVER
from raft.statemachine.tasks import Tasks

#: A slow server takes this many times as long as the quorum. Equal disks can differ by two times,
#: because an entry may wait for the previous sync.
_FACTOR: Final = 3

# Durations, as fractions of the election timeout.
#: A shorter delay starts no round, and a smaller difference is not worth a redirect.
_DELAY_MIN: Final = 0.1
#: The least time between two rounds, and between two empty proposals.
_PAUSE: Final = 0.5
#: The time for which a round's result holds, and after which a round without a result ends.
_VALID_FOR: Final = 5
#: A server that has been slow for this long reports a problem.
_PROBLEM_AFTER: Final = 5

_STORAGE: Final = "its storage takes too long to sync"
_APPLICATION: Final = "its application takes too long to apply commands"
_LINK: Final = "the leader's messages take too long to reach it"
_UNHEARD: Final = "its messages do not reach the leader"


@define
class _Round:
    index: int
    started_at: float
    #: The voters that have not responded, and the number of responses that a quorum still needs.
    silent: set[str] = field(factory=set)
    needed: int = 0


class Pace:
    """Compares one server with its peers, and responds to their probes.

    Attributes:
        is_active: Whether `step` must be called after each message and each applied batch.
        due: When `handle_timeout` must be called; infinite unless a round is open.
    """

    def __init__(self, raft: Raft, tasks: Tasks) -> None:
        self._core, self._server = raft._core, raft._server  # noqa: SLF001
        self._tasks = tasks
        self.is_active = False
        self.due = inf
        self._checked_at = self._slow_until = self._slow_since = -inf
        self._cause, self._slow_index = "", 0
        self._start_after: float = inf  # the next round begins with a later index
        self._round: _Round | None = None
        self._probes: dict[str, int] = {}  # the index that each peer has asked about
        # The leader that has not answered an empty proposal, and since when.
        self._unanswered: tuple[str, float] | None = None

    def is_check_due(self, now: float) -> bool:
        return now - self._checked_at >= _PAUSE * self._core.config.election_timeout

    def check(self, delay: float, now: float) -> None:
        """Start a comparison if the `delay` of this server's commands, or its lag, suggests one."""
        core = self._core
        is_delayed = delay > _DELAY_MIN * core.config.election_timeout
        if core.leader is None or (self._unanswered and self._unanswered[0] != core.leader):
            self._unanswered = None
        if core.leader not in (None, core.id) and (is_delayed or self._unanswered):
            self._checked_at = now
            self._unanswered = self._unanswered or (core.leader, now)
            self._server.forwarding.probe(core.leader)
        if is_delayed or self._is_slow(now):
            self._checked_at = now
            is_stuck = self._tasks.applied < self._start_after == core.log.last_index
            if is_stuck and not self._is_slow(now):
                # A full window adds no new entry. The last one is at most as old as the delay.
                self._start(now - delay, now)
            elif self._round is None:
                self._start_after, self.is_active = (
                    min(self._start_after, core.log.last_index),
                    True,
                )

    def on_response(self, response: ProposeResponse) -> None:
        if self._unanswered and response.request and response.source == self._unanswered[0]:
            self._unanswered = None

    def receive(self, probe: ReadIndexResponse, now: float) -> None:
        """Handle a `pace_probe`."""
        core, round_ = self._core, self._round
        is_for_us = (probe.to, probe.cluster_id) == (core.id, core.cluster_id)
        if not is_for_us or probe.source not in core.configuration.members:
            return
        if not probe.refused:
            self._probes[probe.source], self.is_active = probe.index, True
        elif round_ is not None and probe.index == round_.index and probe.source in round_.silent:
            round_.silent.remove(probe.source)
            round_.needed -= 1
            if not round_.needed:
                margin = _DELAY_MIN * core.config.election_timeout
                self.due = round_.started_at + max(
                    _FACTOR * (now - round_.started_at), now - round_.started_at + margin
                )

    def handle_timeout(self, now: float) -> None:
        if self.due <= now:
            self.step(now)

    def step(self, now: float) -> None:
        core, applied = self._core, self._tasks.applied
        for peer in [peer for peer, index in self._probes.items() if index <= applied]:
            core.send(
                pace_probe(peer, core.id, core.term, self._probes.pop(peer), is_response=True)
            )
        if self._round is not None:
            self._judge(self._round, now)
        elif core.log.last_index > self._start_after:
            self._start(now, now)
        self.is_active = bool(self._probes or self._round or self._start_after != inf)

    def _start(self, appended_at: float, now: float) -> None:
        core, members = self._core, self._core.configuration
        self._start_after, index = inf, core.log.last_index
        peers = [each for each in members.voters if each != core.id and members.is_electable(each)]
        if peers and core.leader is not None:  # A candidate's term must not depose a leader.
            needed = min(len(members.voters) // 2 + 1, len(peers))
            self._round = _Round(index, appended_at, set(peers), needed)
            self.due = now + _VALID_FOR * core.config.election_timeout
            for peer in peers:
                core.send(pace_probe(peer, core.id, core.term, index))

    def _judge(self, round_: _Round, now: float) -> None:
        if self._tasks.applied >= round_.index:
            self._slow_until, self._slow_index = -inf, 0
        elif now < self.due:
            return
        elif round_.needed <= 0:
            if not self._is_slow(now):
                self._slow_since = now
            self._slow_index = round_.index
            self._slow_until = now + _VALID_FOR * self._core.config.election_timeout
            self._cause = _APPLICATION if self._core.applied >= round_.index else _LINK
            if self._server.durability.index < round_.index:
                self._cause = _STORAGE
        self._round, self.due = None, inf

    def _is_slow(self, now: float) -> bool:
        return now < self._slow_until or self._tasks.applied < self._slow_index

    def _slowness(self, now: float) -> tuple[str, float]:
        """Return why and since when this server is slow, or "" and `now`."""
        core = self._core
        if self._unanswered and self._unanswered[0] == core.leader:
            # If the leader is silent too, requests should wait here for its successor.
            since = self._unanswered[1] + core.config.election_timeout / 2
            if core.leader_heard_at > since:
                return _UNHEARD, since
        return (self._cause, self._slow_since) if self._is_slow(now) else ("", now)

    def redirect_if_slow(self, now: float) -> None:
        """Raise `NotLeader`, with the reason that a `RemoteClient` recognises."""
        if cause := self._slowness(now)[0]:
            error = NotLeader(None if self._core.leader == self._core.id else self._core.leader)
            error.args = (f"{SLOW_SERVER}: {cause}",)
            raise error

    def problem(self, now: float) -> str:
        """Return the text for an operator if this server has been slow for a while, or ""."""
        cause, since = self._slowness(now)
        is_lasting = now - since >= _PROBLEM_AFTER * self._core.config.election_timeout
        return f"{SLOW_SERVER}: {cause}" if is_lasting else ""
