"""The rules for accepting claims about members: alive, suspect, dead, left.

Except in `stop`, every state change of a known peer goes through `_store`. This member's own record
changes only in `renew`, `move` and `leave`. This module manages suspicions and refutation, and
decides whether a member may change its address. Other modules run the probes, decode the packets
and manage the streams.

A claim is any statement that a message makes about a member. An `AddressClaim` states that a known
member has a different address. Such a claim is normally verified with a ping before it is accepted
or rejected.

Source: SWIM section 4.2; Lifeguard (2018), LHA-Suspicion; memberlist `state.go`.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from functools import partial

from attrs import define

from memberlist.admission import Admission
from memberlist.core import Core
from memberlist.dissemination import Dissemination
from memberlist.members import MemberTable
from memberlist.node import ALIVE, DEAD, INCARNATION_MAX, LEFT, SUSPECT, Address, Node
from memberlist.outputs import (
    AccusationRefuted,
    AddressUnreachable,
    MemberFailed,
    MemberForgotten,
    MemberJoined,
    MemberLeft,
    MemberRefuted,
    MemberSuspected,
    MemberUpdated,
    MergeRefused,
    NameConflict,
    NodeRefused,
    ProbeRecord,
    SuspicionConfirmed,
    UserStateReceived,
)
from memberlist.suspicion import Suspicion, confirmations_expected, suspicion_timeout_min
from memberlist.timers import Timer
from memberlist.wire.codec import encode_alive, encode_dead, encode_suspect
from memberlist.wire.messages import Dead, PushPull, Suspect

#: The number of gossip rounds for which a local suspicion must have lasted before a peer's dead
#: message is accepted. The delay gives the suspected member time to refute the suspicion.
REFUTATION_ROUNDS = 10
#: Seconds for which a confirmed name conflict is neither checked nor reported again.
CONFLICT_QUIET_TIME = 30.0
#: A new member does not gossip a received list that has more new records than this, and also more
#: than `LIST_RATIO` times as many as its member table; see `Membership.merge`.
LIST_GOSSIPED_MAX = 1000
LIST_RATIO = 10
#: Seconds for which a member is new after it has met its first peer, and holds such a list.
NEW_TIME = 60.0


@define
class _Running:
    """An active suspicion and its timer.

    `prolonged` is True if the suspicion timeout was extended because this process was paused.
    """

    suspicion: Suspicion
    timer: Timer
    prolonged: bool = False


@define
class AddressClaim:
    """An announcement (claim) of a known member's name with a different address.

    Attributes:
        asked: The address to ping to verify the claim. For a claim about a peer, this is the peer's
            stored address. For a claim about the local member, this is the announced address.
        other: The announced record, which has a different address than the stored record.
        reply_to: The source address of the announcement; None if it arrived on a stream.
    """

    asked: Address
    other: Node
    reply_to: Address | None


class Membership:
    """Applies alive, suspect and dead messages to the member table, and tracks suspicions."""

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        news: Dissemination,
        *,
        accept: Callable[[Node], bool],
        accept_merge: Callable[[list[Node]], bool],
        ask: Callable[[str, Address, Callable[[bool], None]], bool],
        forgotten: Callable[[Node], None],
    ) -> None:
        """Initialise the component, with no active suspicions.

        `accept` and `accept_merge` are the application's filters. `ask` is `FailureDetector.ask`
        with two tries. `forgotten` is called with each dead member that is removed from the table,
        unless `forget` removed the member.
        """
        self._core = core
        self._table = table
        self._get = table.get
        self._news = news
        admission = Admission(core.config, table, news, accept, accept_merge)
        self._refusal, self._merge_refusal = admission.refusal, admission.merge_refusal
        self._ask = ask
        self._forgotten = forgotten
        self._running: dict[str, _Running] = {}
        self._refuted_at = -math.inf
        # This member's record from before its last address change, if there was one.
        self._former: Node | None = None
        # The number of packets and streams that had reached the local address at the last
        # refutation.
        self._reached = 0
        # Names whose address is or was recently being pinged, mapped to the time until which
        # further claims are ignored. Every name is also in the table, which bounds the size.
        self._disputed: dict[str, float] = {}
        # The claims whose address is being pinged now, by name.
        self._asking: dict[str, AddressClaim] = {}
        # Invariant: there is one timer for each dead or left member, except for this member.
        self._reaping: dict[str, Timer] = {}
        # The records of a long list that this member has not gossiped, by name; see `merge`.
        self._held: dict[str, Node] = {}
        self._new_until = core.now + NEW_TIME

    @property
    def suspicions(self) -> dict[str, Suspicion]:
        """The active suspicions, keyed by the suspected member's name."""
        return {name: running.suspicion for name, running in self._running.items()}

    # --- alive -------------------------------------------------------------------------------

    def alive(self, node: Node, source: Address | None) -> None:
        """Handle an alive message about `node`.

        `source` is the packet's source address, or None if the message arrived on a stream.
        """
        known = self._get(node.name)
        if self._held and self._held.get(node.name) == known == node:
            self._news.announce_alive(self._held.pop(node.name))
        if known is node:
            return
        if node.name == self._core.name:
            self._alive_about_self(node, source)
        elif known is None:
            self._welcome(node, None)
        elif not node.versions and known.versions:
            # The forwarding member omitted the versions, so keep the known versions.
            complete = Node(node.name, node.address, node.meta, known.versions, node.incarnation)
            self.alive(complete, source)
        elif known.address != node.address:
            self._moved(known, node, source)
        elif node.incarnation > known.incarnation:
            self._welcome(node, known)
        elif source == node.address and node != known:
            if node.incarnation == INCARNATION_MAX:
                # The incarnation cannot be raised, so accept the member's own record.
                self._welcome(node, known)
            else:
                self._correct(known, source)

    def _welcome(self, node: Node, known: Node | None) -> None:
        """Store and gossip that `node` is alive, unless an admission check rejects the member."""
        if known is None:
            self._welcome_newcomers([node])
            return
        if reason := self._refusal(node, known, len(self._table)):
            self._refuse(node, reason)
            return
        since = self._table.since(node.name)
        self._store(node)
        self._news.announce_alive(node)
        if known.state >= DEAD:
            self._core.emit(MemberJoined(node))
            self._introduce([node])
            return
        if since is not None:
            self._core.emit(MemberRefuted(node, self._core.now - since))
        if (node.meta, node.address, node.versions) != (known.meta, known.address, known.versions):
            self._core.emit(MemberUpdated(node, known))

    def _welcome_newcomers(self, nodes: Iterable[Node], *, is_held: bool = False) -> None:
        """Add unknown members as alive, except those that an admission check rejects.

        The members are gossiped, unless `is_held`; see `merge`.
        """
        accepted: list[Node] = []
        emit, refusal, members = self._core.outputs.append, self._refusal, len(self._table)
        if members == 1:
            self._new_until = self._core.now + NEW_TIME
        try:
            for node in nodes:
                if reason := refusal(node, None, members):
                    self._refuse(node, reason)
                else:
                    accepted.append(node)
                    members += 1
                    emit(MemberJoined(node))
        finally:  # `accept` may raise after some members have been reported.
            if accepted:  # New members have no timers, so `_store` would have nothing to cancel.
                self._table.add(accepted)
                if is_held:
                    self._held |= {node.name: node for node in accepted}
                self._news.announce_newcomers(() if is_held else accepted)  # starts the rounds
                self._introduce(accepted)

    def _introduce(self, nodes: list[Node]) -> None:
        if self._core.state is not None:
            for node in nodes:
                self._core.state.joined(node.name)

    def _refuse(self, node: Node, reason: str) -> None:
        self._core.stats.reject(reason)
        self._core.emit(NodeRefused(node, reason))

    def _correct(self, known: Node, to: Address) -> None:
        """Send the local record `known` to a member that has announced a stale one about itself.

        If the alive message is too large for a packet, a suspect message is sent instead, which
        also makes the member raise its incarnation.

        Deviation: HashiCorp's memberlist does not correct a restarted member's stale incarnation
        until the next push/pull (memberlist #311).
        """
        if known.state is ALIVE and self._news.send_alive(to, known):
            return
        encode = encode_dead if known.state >= DEAD else encode_suspect
        self._news.send_plain(to, encode(known.incarnation, known.name, self._core.name))

    # --- a name at another address ------------------------------------------------------------

    @property
    def is_disputed(self) -> bool:
        """Whether this member is checking a possible conflict over its own name.

        Gossip has reported this member's name with a different address. The check pings that
        address to find out whether a live member uses the name there.
        """
        return self._core.name in self._asking

    def _moved(self, known: Node, node: Node, source: Address | None) -> None:
        """Handle an alive message that gives a known member a different address.

        Unless `_may_move` allows the move, the old address is pinged first. If the member responds
        there, the move is rejected as a name conflict.

        Deviation: HashiCorp's memberlist relies on `dead_reclaim_time` and does not ping the old
        address (memberlist #307). That library also accepts a move with a lower incarnation. Here a
        move needs a higher incarnation, so that a stale record cannot move a member. A peer that
        restarts at a new address may have too low an incarnation. If its old address does not
        respond, this member sends a suspect message to the new address. The peer refutes that
        message with a higher incarnation.
        """
        if node.incarnation > known.incarnation and self._may_move(known):
            self._welcome(node, known)
        else:
            self._dispute(AddressClaim(known.address, node, source))

    def _may_move(self, known: Node) -> bool:
        """Return whether the member `known` may change its address without a conflict check."""
        if known.state is not DEAD:
            return known.state is LEFT
        since = self._table.since(known.name)
        assert since is not None
        return 0 < self._core.config.dead_reclaim_time <= self._core.now - since

    def _dispute(self, claim: AddressClaim) -> None:
        """Send a ping to verify the claim that a member has a new address.

        No ping is sent while another ping is pending for the same name, or shortly after a name
        conflict. While the ping is pending, a second claim may arrive with the same address and a
        higher incarnation. The first claim is then updated with the member record from the second
        claim. Without that update, `_decide_claim` might send the member a suspect message with an
        outdated incarnation, which the member would ignore.
        """
        if bool(claim.other.ip) != bool(self._table.own.ip):  # Wrong kind of transport.
            self._refuse(claim.other, "bad-address")
            return
        name, now = claim.other.name, self._core.now
        asking = self._asking.get(name)
        if asking is not None:
            same = asking.other.address == claim.other.address
            if same and claim.other.incarnation > asking.other.incarnation:
                asking.other = claim.other
        elif self._disputed.get(name, -math.inf) < now and self._ask(
            name, claim.asked, partial(self._decide_claim, claim)
        ):
            self._disputed[name] = now + CONFLICT_QUIET_TIME
            self._asking[name] = claim

    def _decide_claim(self, claim: AddressClaim, answered: bool) -> None:
        """Resolve an announcement of another address, after the ping of `claim.asked`."""
        name = claim.other.name
        known = self._get(name)
        self._disputed.pop(name, None)
        del self._asking[name]
        if known is None:
            return
        if name == self._core.name:
            if answered:
                self._conflict(known, claim.other)
            elif not self._core.leaving and claim.other.incarnation >= known.incarnation:
                self._refute(claim.other.incarnation, "", "alive", claim.reply_to)
        elif known.address == claim.asked:
            if answered:
                self._conflict(known, claim.other)
            elif claim.other.incarnation > known.incarnation:
                self._welcome(claim.other, known)
            else:
                # The name is free, but the claimant's incarnation is too low. Send the claimant a
                # suspect message, so that it refutes with an acceptable incarnation.
                accusation = encode_suspect(known.incarnation, known.name, self._core.name)
                self._news.send_plain(claim.other.address, accusation)

    def _conflict(self, existing: Node, other: Node) -> None:
        self._disputed[existing.name] = self._core.now + CONFLICT_QUIET_TIME
        if existing.name != self._core.name:  # That member may not know of the conflict yet.
            self._news.send_alive(existing.address, other)
            # Ping the other address before sending it the existing record. The address may now
            # belong to a member of another cluster, which would accept the record.
            self._ask(existing.name, other.address, partial(self._notify_claimant, existing, other))
        self._core.stats.reject("name-conflict")
        self._core.emit(NameConflict(existing, other))

    def _notify_claimant(self, existing: Node, other: Node, answered: bool) -> None:
        if answered:
            self._news.send_alive(other.address, existing)

    # --- suspect -----------------------------------------------------------------------------

    def suspect(
        self, claim: Suspect, source: Address | None, probe: ProbeRecord | None = None
    ) -> None:
        """Handle `claim`, a message that reports a member as suspect.

        `probe` is given if the suspicion comes from one of this member's own failed probes.
        """
        known = self._get(claim.node)
        if known is None or claim.incarnation < known.incarnation:
            self._remind(known, source)
            return
        if known.name == self._core.name:
            if not self._core.leaving:
                self._refute(claim.incarnation, claim.sender, "suspect", source)
            return
        if claim.incarnation == INCARNATION_MAX and probe is None:
            self._core.stats.reject("irrefutable-claim")
            return
        running = self._running.get(known.name)
        newer = claim.incarnation > known.incarnation
        if known.state is ALIVE or (running is not None and newer):
            # A newer suspicion proves that the member refuted the older suspicion, so the timeout
            # restarts. Deviation: memberlist counts the newer suspicion as a confirmation and
            # ignores its incarnation.
            self._begin_suspicion(known, claim, probe)
        elif running is not None:
            self._confirm(known, running, claim, probe)
        elif newer:
            self._store(known.replaced(state=known.state, incarnation=claim.incarnation))

    def _begin_suspicion(
        self, known: Node, claim: Suspect, probe: ProbeRecord | None, *, shortened: bool = False
    ) -> None:
        config, now = self._core.config, self._core.now
        n = len(self._table)
        minimum = suspicion_timeout_min(config.suspicion_mult, n, config.probe_interval)
        suspicion = Suspicion(
            claim.sender,
            now,
            expected=confirmations_expected(config.suspicion_mult, n),
            minimum=minimum,
            maximum=minimum * config.suspicion_timeout_max_mult,
            probe=probe,
        )
        if shortened:
            suspicion.shorten()
        node = known.replaced(state=SUSPECT, incarnation=claim.incarnation)
        self._store(node)
        if (older := self._running.get(node.name)) is not None:
            self._core.timers.cancel(older.timer)
        timer = self._core.timers.arm(suspicion.deadline, self._expire, node.name)
        self._running[node.name] = _Running(suspicion, timer)
        self._core.stats.suspicions += 1
        self._gossip_suspect(claim, probe)
        self._core.emit(MemberSuspected(node, suspicion.evidence(self._core.awareness.score)))

    def _confirm(
        self, known: Node, running: _Running, claim: Suspect, probe: ProbeRecord | None
    ) -> None:
        if not running.suspicion.confirm(claim.sender):
            return
        self._gossip_suspect(claim, probe)
        evidence = running.suspicion.evidence(self._core.awareness.score)
        self._core.emit(SuspicionConfirmed(known, evidence))
        self._core.timers.cancel(running.timer)
        if running.suspicion.deadline <= self._core.now:
            self._declare_dead(known.name)
        else:
            running.timer = self._core.timers.arm(
                running.suspicion.deadline, self._expire, known.name
            )

    def _gossip_suspect(self, claim: Suspect, probe: ProbeRecord | None) -> None:
        message = encode_suspect(claim.incarnation, claim.node, claim.sender)
        self._news.announce(claim.node, message, is_probed=probe is not None)

    def _expire(self, name: str) -> None:
        """Declare a member dead when its suspicion timer expires.

        If the timer fires more than `probe_timeout` late, this process was probably paused, and a
        refutation may be waiting in the socket's buffer. In that case, the timer is restarted with
        the minimum suspicion timeout instead. The restart happens at most once per suspicion, and
        `Config.blame_lateness` disables the restart.
        """
        running = self._running[name]
        suspicion, config = running.suspicion, self._core.config
        late = self._core.now - suspicion.deadline > config.probe_timeout
        if late and not config.blame_lateness and not running.prolonged:
            running.prolonged = True
            at = self._core.now + suspicion.minimum
            running.timer = self._core.timers.arm(at, self._expire, name)
        else:
            self._declare_dead(name)

    def _declare_dead(self, name: str) -> None:
        suspicion = self._running[name].suspicion
        stats = self._core.stats
        stats.suspicions_expired += 1
        stats.suspicions_degraded += len(suspicion.confirmed_by) < suspicion.expected
        known = self._table.get(name)
        assert known is not None
        self.dead(Dead(known.incarnation, name, self._core.name), None, own=True)

    # --- dead and left ------------------------------------------------------------------------

    def dead(self, claim: Dead, source: Address | None, *, own: bool = False) -> None:
        """Apply a dead message. One that a member sends about itself means that it is leaving.

        `source` is None unless the message came in a packet. `own` says that it results from this
        member's own suspicion timeout.
        """
        known = self._get(claim.node)
        if known is None or claim.incarnation < known.incarnation:
            self._remind(known, source)
            return
        if known.name == self._core.name:
            if not self._core.leaving:
                self._refute(claim.incarnation, claim.sender, "dead", source)
            return
        if claim.incarnation == INCARNATION_MAX and not own:
            self._core.stats.reject("irrefutable-claim")
            return
        if known.state >= DEAD:
            # Deviation: memberlist keeps the older incarnation, so a stale alive message with an
            # incarnation between the two resurrects a dead member (al8n/memberlist #197).
            if claim.incarnation > known.incarnation:
                self._store(known.replaced(state=known.state, incarnation=claim.incarnation))
            return
        state = LEFT if claim.sender == claim.node else DEAD
        if state is DEAD and not own and not self._could_refute(known, claim):
            return
        running = self._running.get(known.name)
        node = known.replaced(state=state, incarnation=claim.incarnation)
        self._store(node)
        message = encode_dead(claim.incarnation, claim.node, claim.sender)
        is_probed = own and running is not None and running.suspicion.probe is not None
        self._news.announce(node.name, message, is_probed=is_probed)
        if state is LEFT:
            self._core.emit(MemberLeft(node))
        else:
            evidence = (
                None if running is None else running.suspicion.evidence(self._core.awareness.score)
            )
            self._core.emit(MemberFailed(node, claim.sender, evidence))

    def _could_refute(self, known: Node, verdict: Dead) -> bool:
        """Return whether a member that a peer declared dead has had time to refute a suspicion.

        If not, suspect the member with the minimum timeout.

        Deviation: memberlist accepts the dead message immediately. But if the peer can reach only
        some members, the peer's earlier suspect messages may have been lost. The suspected member
        then never had a chance to refute them.
        """
        running = self._running.get(known.name)
        if running is None or verdict.incarnation > known.incarnation:
            accusation = Suspect(verdict.incarnation, verdict.node, verdict.sender)
            self._begin_suspicion(known, accusation, None, shortened=True)
            return False
        suspicion = running.suspicion
        if (
            self._core.now - suspicion.since
            >= REFUTATION_ROUNDS * self._core.config.gossip_interval
        ):
            return True
        suspicion.shorten()
        self._core.timers.cancel(running.timer)
        running.timer = self._core.timers.arm(suspicion.deadline, self._expire, known.name)
        return False

    def _store(self, node: Node) -> None:
        """Store another member's record, and update the timers to match the member's new state."""
        name = node.name
        timers = self._core.timers
        self._table.store(node, self._core.now)
        if node.state is not SUSPECT and (running := self._running.pop(name, None)):
            timers.cancel(running.timer)
        if node.state >= DEAD:
            if name not in self._reaping:
                delay = max(self._core.config.gossip_to_the_dead_time, 0.001)
                self._reaping[name] = timers.arm(self._core.now + delay, self._reap, name)
        elif name in self._reaping:
            timers.cancel(self._reaping.pop(name))

    def _reap(self, name: str) -> None:
        """Remove a dead or departed member once `gossip_to_the_dead_time` has elapsed."""
        node = self._remove(name)
        if node.state is DEAD:
            self._forgotten(node)

    def forget(self, name: str) -> bool:
        """Immediately remove a member that is dead or has left; return whether it was removed."""
        if name not in self._reaping:
            return False
        self._core.timers.cancel(self._reaping[name])
        self._remove(name)
        return True

    def _remove(self, name: str) -> Node:
        node = self._table.get(name)
        assert node is not None
        self._table.remove(name)
        self._news.withdraw(name)
        self._disputed.pop(name, None)
        del self._reaping[name]
        if self._core.state is not None:
            self._core.state.forgotten(name)
        self._core.emit(MemberForgotten(node))
        return node

    # --- this member -------------------------------------------------------------------------

    def _alive_about_self(self, node: Node, source: Address | None, accuser: str = "") -> None:
        """Handle an alive message that describes this member itself."""
        own = self._table.own
        if self._core.leaving:
            return
        if node.address != own.address:
            former = self._former
            if former is not None and (node.address, node.incarnation) == (
                former.address,
                former.incarnation,
            ):
                self._explain_move(former, source)
                return
            # The claim comes from another process with this member's name, or is this member's old
            # record from another address. Ping that address to find out which, because two
            # processes could refute each other forever.
            self._dispute(AddressClaim(node.address, node, source))
            return
        if node.incarnation < own.incarnation:
            return
        same = node.meta == own.meta and node.versions == own.versions
        if node.incarnation > own.incarnation or not same:
            self._refute(node.incarnation, accuser, "alive", source)

    def _explain_move(self, former: Node, to: Address | None) -> None:
        """Report this member's new address to a peer that still has the former address.

        This member first sends a leave message with its former incarnation, and then an alive
        message with the new address. This member may still respond to pings at the former address.
        Without the leave message, the peer would then be unable to confirm that the former address
        is out of use.
        """
        if to is not None:
            self._news.send_plain(to, encode_dead(former.incarnation, former.name, former.name))
            self._news.send_plain(to, self.own_message())

    def _refute(self, claimed: int, accuser: str, claim: str, source: Address | None) -> None:
        """Refute a message about this member: gossip an alive message with a higher incarnation.

        `source` is the address that the refuted message came from, or None if unknown. The alive
        message is also sent directly to `source`.

        Deviation: in HashiCorp's memberlist, the 32-bit incarnation wraps around to 0. The member
        can then no longer refute, and is evicted permanently (memberlist #358). Here the
        incarnation stays at the maximum. If a received suspect or dead message about a peer has the
        maximum incarnation, the message is ignored, because the peer could not refute it.
        """
        own = self._table.own
        incarnation = min(max(own.incarnation, claimed) + 1, INCARNATION_MAX)
        self._refuted_at = self._core.now
        self.renew(own.meta, incarnation)
        self._core.stats.refutations += 1
        self._core.adjust_health(+1, "refuted")
        accuser = accuser or (f"{source[0]}:{source[1]}" if source else "")
        self._core.emit(AccusationRefuted(accuser, claim, incarnation))
        reached = self._core.stats.packets_received + self._core.stats.streams_accepted
        if source is None and reached == self._reached and claim != "alive":
            self._core.emit(AddressUnreachable(own.address, accuser))
        self._reached = reached
        if source is not None:
            self._news.send_plain(source, self.own_message())

    def _remind(self, known: Node | None, source: Address | None) -> None:
        """Send this member's current record to a peer that sent a stale message about this member.

        A suspect or dead message is stale if its incarnation is lower than this member's
        incarnation.

        Deviation: Go's memberlist ignores the stale message. A peer that missed every copy of the
        refutation would then declare this member dead, although this member responds to probes
        (observed at 30 % packet loss). This method sends nothing during the first probe interval
        after a refutation, because that refutation may still be in transit.
        """
        if known is None or known.name != self._core.name or source is None:
            return
        if self._core.now - self._refuted_at >= self._core.config.probe_interval:
            self._news.send_plain(source, self.own_message())

    def leave(self) -> None:
        """Gossip that this member is leaving.

        From now on, this member does not refute suspect or dead messages about itself.
        """
        self._core.leaving = True
        own = self._table.own
        self._table.store(own.replaced(state=LEFT, incarnation=own.incarnation), self._core.now)
        self._news.announce(own.name, self.own_message())

    def stop(self) -> None:
        """Remove dead and left members, and mark suspects as alive, so that this member can rejoin.

        This method does not cancel the pending timers, so the caller must cancel them. After
        `Memberlist.rejoin`, the failure detector probes the former suspects again.
        """
        self._running.clear()
        self._reaping.clear()
        self._disputed.clear()
        self._asking.clear()
        self._held = {}
        for node in self._table.not_alive():
            if node.name == self._core.name:
                continue
            if node.state is SUSPECT:
                alive = node.replaced(state=ALIVE, incarnation=node.incarnation)
                self._table.store(alive, self._core.now)
            else:
                self._table.remove(node.name)
                if node.state is DEAD:
                    self._forgotten(node)

    def own_message(self) -> bytes:
        """Return the encoded gossip message that announces this member's current state.

        The result is normally an alive message. After `leave`, the result is a dead message that
        names this member as both its subject and its sender, which signals a graceful leave.
        """
        own = self._table.own
        if own.state is LEFT:
            return encode_dead(own.incarnation, own.name, own.name)
        return encode_alive(own)

    def move(self, address: Address, incarnation: int) -> None:
        """Change this member's address, and gossip the change unless `leave` has been called."""
        self._former = own = self._table.own
        node = Node(own.name, address, own.meta, own.versions, own.incarnation, own.state)
        self._table.store(node, self._core.now)
        if not self._core.leaving:
            self.renew(own.meta, incarnation)

    def renew(self, meta: bytes, incarnation: int) -> None:
        """Set this member's metadata and incarnation, and gossip its new alive message."""
        own = self._table.own
        node = Node(own.name, own.address, meta, own.versions, incarnation, ALIVE)
        self._table.store(node, self._core.now)
        self._news.announce_alive(node)

    # --- merging -----------------------------------------------------------------------------

    def merge(self, state: PushPull, source: Address) -> str | None:
        """Merge a peer's push/pull; return the reason if it is rejected entirely, or else None.

        New records are gossiped, so that two clusters that meet learn of each other quickly. But a
        new member would spend minutes on telling a large cluster about itself. It holds a long list
        instead, and forwards only the records that then arrive by gossip, which shows that they are
        still spreading. If it did not, rumours would die out among the new members of a starting
        cluster. A new member may already know a few peers, from gossip that overtook the list.

        Deviation: Go's memberlist gossips every list.
        """
        get = self._get
        news = [node for node in state.nodes if get(node.name) is not node]
        if reason := self._merge_refusal(state, news):
            self._core.stats.reject("merge-refused")
            self._core.emit(MergeRefused(source, reason))
            return reason
        is_new = len(self._table) == 1 or self._core.now < self._new_until
        is_held = is_new and len(news) > max(LIST_GOSSIPED_MAX, LIST_RATIO * len(self._table))
        if is_held:
            self._core.timers.arm(self._core.now + NEW_TIME, self._drop_held)
        newcomers: dict[str, Node] = {}
        for node in news:
            name, alive = node.name, node.state is ALIVE
            known = get(name)
            if newcomers and (known is not None or not alive or name in newcomers):
                self._welcome_newcomers(newcomers.values(), is_held=is_held)
                newcomers = {}
                known = get(name)
            if known is None and alive:
                newcomers[name] = node
            elif name == self._core.name:
                self._merge_about_self(node, f"{source[0]}:{source[1]}")
            elif known is None or not alive:
                self._merge_not_alive(node)
            elif node.incarnation > known.incarnation or node.address != known.address:
                self.alive(node, None)
        self._welcome_newcomers(newcomers.values(), is_held=is_held)
        self._core.stats.push_pulls += 1
        if state.user_state:
            self._core.emit(UserStateReceived(source, state.user_state, state.join))
        return None

    def _drop_held(self, _: object) -> None:
        self._held = {}

    def _merge_about_self(self, node: Node, accuser: str) -> None:
        if node.state is ALIVE:
            self._alive_about_self(node, None, accuser)
        elif not self._core.leaving and node.incarnation >= self._table.own.incarnation:
            claim = "suspect" if node.state is SUSPECT else "dead"
            self._refute(node.incarnation, accuser, claim, None)

    def _merge_not_alive(self, node: Node) -> None:
        """Merge a push/pull record whose state is left, dead or suspect.

        A dead record is treated as a suspect message, so that the member can refute it.
        """
        if node.state is LEFT:
            self.dead(Dead(node.incarnation, node.name, node.name), None)
        else:
            self.suspect(Suspect(node.incarnation, node.name, self._core.name), None)

    def check_invariants(self) -> None:
        """Assert the invariants; for tests. O(n)."""
        for node in self._table:
            others = node.name != self._core.name
            assert (node.name in self._running) == (node.state is SUSPECT), node
            assert (node.name in self._reaping) == (others and node.state >= DEAD), node
        assert self._core.leaving or self._table.own.state is ALIVE
        assert all(name in self._table for name in self._disputed)
