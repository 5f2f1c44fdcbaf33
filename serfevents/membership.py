"""Member statuses, derived from memberlist's events and from join and leave messages.

This module owns every change of a member's status. An intent is a gossiped message that announces a
join or a leave. An intent takes effect if it has a later Lamport time than every known intent about
the same member. However, a member that is not leaving refutes a leave intent about itself. Intents
about unknown members are stored for a limited time. The module is independent of user events and
queries.

Deviations from Serf:
- A member is marked as left when memberlist reports a leave, even without a leave intent.
- If a join intent and a leave intent have the same Lamport time, the join normally wins regardless
  of arrival order, so that members converge. However, a join intent does not restore a member that
  is already marked as left. `member_table.Entry.evidence` records whether a join, a leave or both
  were seen at that Lamport time.
- If a member is pruned (`force_leave` with `prune`) while its status is leaving, a timer removes
  the member after a delay. Serf implements that delay by sleeping with its lock held.
- If a leaving member becomes alive again, an update is reported. Serf reports nothing.
- If a peer's push/pull state has a later Lamport time for this member than this member's latest
  intent has, this member broadcasts a new join intent, unless it is leaving.

Source: serf/serf.go handleNodeJoin, handleNodeLeave, handleNodeJoinIntent, handleNodeLeaveIntent,
handlePrune, reap, reconnect; serf/delegate.go MergeRemoteState.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from itertools import chain
from typing import Final

from attrs import frozen

from serfevents.coalesce import MemberChanges, Window
from serfevents.core import Core, Source
from serfevents.errors import DecodeError
from serfevents.lamport import LTIME_MAX
from serfevents.member_table import (
    JOIN,
    JOIN_AND_LEAVE,
    LEAVE,
    NO_INTENT,
    Entry,
    MemberTable,
    is_active,
)
from serfevents.members import NAME_SIZE_MAX, Member
from serfevents.outputs import Change, Kind, MembersChanged, Reconnect
from serfevents.records import Address, Alive, NotAlive, Recovered
from serfevents.status import ALIVE, FAILED, LEAVING, LEFT
from serfevents.wire.codec import decode_join, decode_leave, encode_join, encode_leave
from serfevents.wire.messages import JoinIntent, LeaveIntent, PushPull

_INTENT: Final = Kind.INTENT

#: Seconds after a restart in which a member keeps its snapshot's peers although strangers join it.
_REJOIN_TIME: Final = 60.0


@frozen
class _EarlyIntent:
    """A stored join or leave intent about a member that is not in the member table.

    Attributes:
        evidence: The kinds of intent that were seen with this Lamport time, as a bit mask of `JOIN`
            and `LEAVE`.
        at: When the intent last arrived, in seconds on the caller's clock.
    """

    ltime: int
    evidence: int
    at: float


class Membership:
    """Updates the member table from memberlist's events and from join and leave intents."""

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        recovered: Recovered,
        *,
        forget_after: Callable[[Member, float], float] | None,
        gone: Callable[[str], None],
    ) -> None:
        config = core.config
        self._core = core
        self._table = table
        self._forget_after = forget_after
        # Called with the name of each member that failed or left, so that no query waits for it.
        self._gone = gone
        self._recovered = [each.name for each in recovered.alive if each.name != core.name]
        self._rejoin_until = core.now + _REJOIN_TIME
        # In order of arrival, oldest first.
        self._early: OrderedDict[str, _EarlyIntent] = OrderedDict()
        self._coalesced = config.coalesce_period > 0
        self._changes = MemberChanges()
        self._window = Window(core, config.coalesce_period, config.quiescent_period, self.flush)

    def start(self) -> None:
        """Start the timers that reap failed and left members, and reconnect to failed members.

        After a rejoin, also restart each prune that was pending when the leave completed.
        """
        core = self._core
        core.timers.arm(core.now + core.config.reap_interval, self._reap)
        if core.config.reconnect_interval:
            core.timers.arm(core.now + core.config.reconnect_interval, self._reconnect)
        for entry in list(self._table):
            if entry.prune_timer is not None:  # The end of the leave cancelled this timer.
                entry.prune_timer = None
                self._prune(entry)

    def stop(self) -> None:
        """End the current coalescing period early, and emit the buffered membership changes."""
        self._window.close()
        self.flush()

    @property
    def early_count(self) -> int:
        """The number of stored join and leave intents for members that are not known yet."""
        return len(self._early)

    def unknown(self, *, leavers: bool) -> list[str]:
        """Return the members that have an intent but no entry, with or without the leavers.

        A state exchange lists a failed member like a live one, and memberlist never reports it.
        """
        return [name for name, intent in self._early.items() if leavers or intent.evidence != LEAVE]

    # --- memberlist's reports ----------------------------------------------------------------

    def joined(self, name: str, address: Address, meta: bytes, versions: bytes) -> None:
        """Handle memberlist's report that a member is alive."""
        core, table = self._core, self._table
        entry = table.get(name)
        if entry is None:
            if len(table) >= core.config.members_max and not self._make_room():
                core.reject(address, "table-full", name)
                return
            entry = table.add(name, address, meta, versions)
            core.member_count = len(table)
            if (early := self._early.pop(name, None)) is not None:
                entry.status_ltime, entry.evidence = early.ltime, early.evidence
                if early.evidence == LEAVE:
                    table.set_status(entry, LEAVING)
        else:
            if is_active(entry) and not table.update(entry, address, meta, versions):
                # The member is known and unchanged. memberlist may report a member twice, for
                # example the local member.
                return
            self._returned(entry)
            table.update(entry, address, meta, versions)
        core.stats.member_join += 1
        core.remember(Alive(name, address))
        self._changed(Change.JOIN, entry.member)

    def _returned(self, entry: Entry) -> None:
        """Mark a known member as alive again, even if the member has sent a leave intent."""
        core = self._core
        if entry.status is FAILED and core.now - entry.gone_at < core.config.flap_timeout:
            core.stats.member_flap += 1
        self._table.set_status(entry, ALIVE)
        core.timers.cancel(entry.prune_timer)
        entry.prune_timer = None

    def _stays(self, entry: Entry) -> None:
        """Mark a leaving member as alive, and report that, because no leave will follow."""
        self._returned(entry)
        self._core.stats.member_update += 1
        self._changed(Change.UPDATE, entry.member)

    def updated(self, name: str, address: Address, meta: bytes, versions: bytes) -> None:
        """Handle a change of a member's metadata, address or versions."""
        entry = self._table.get(name)
        if entry is None:
            # The member was pruned locally while it was alive, so add it again.
            self.joined(name, address, meta, versions)
            return
        moved = entry.member.address != address
        if not self._table.update(entry, address, meta, versions):
            return
        core = self._core
        core.stats.member_update += 1
        if moved and is_active(entry):
            core.remember(Alive(name, address))
        self._changed(Change.UPDATE, entry.member)

    def failed(self, name: str) -> None:
        """Mark a member that memberlist declared dead as failed, or as left if it was leaving."""
        entry = self._table.get(name)
        if entry is None or not is_active(entry):
            return
        if entry.status is LEAVING:
            self._depart(entry)
            return
        self._remember_gone(entry)
        self._table.set_status(entry, FAILED)
        self._core.stats.member_failed += 1
        self._changed(Change.FAILED, entry.member)

    def left(self, name: str) -> None:
        """Mark a member as left when memberlist reports its leave, even without a leave intent."""
        entry = self._table.get(name)
        if entry is not None and entry.status is not LEFT:
            self._depart(entry)

    def _depart(self, entry: Entry) -> None:
        if entry.status is not FAILED:
            self._remember_gone(entry)
        self._table.set_status(entry, LEFT)
        self._core.stats.member_left += 1
        self._changed(Change.LEAVE, entry.member)

    def _remember_gone(self, entry: Entry) -> None:
        """Record that a member failed, left or was pruned."""
        core = self._core
        entry.gone_at = core.now
        core.remember(NotAlive(entry.member.name))
        self._gone(entry.member.name)

    # --- intents -----------------------------------------------------------------------------

    def receive_join(self, payload: bytes, source: Source) -> bool:
        """Process a join intent; if it is new, forward it and return True."""
        intent = decode_join(payload)
        if not self._is_plausible(intent.node, intent.ltime, source):
            return False
        return self._pass_on(intent.node, payload, self._apply_join(intent))

    def receive_leave(self, payload: bytes, source: Source) -> bool:
        """Process a leave intent; if it is new, forward it and return True."""
        intent = decode_leave(payload)
        if not self._is_plausible(intent.node, intent.ltime, source):
            return False
        return self._pass_on(intent.node, payload, self._apply_leave(intent))

    def _is_plausible(self, name: str, ltime: int, source: Source) -> bool:
        if not 0 < len(name) <= NAME_SIZE_MAX:
            raise DecodeError(
                "bad-name",
                f"a member name must have 1 to {NAME_SIZE_MAX} characters, not {len(name)}",
            )
        return self._core.witness(self._core.clock, ltime, source)

    def _pass_on(self, name: str, payload: bytes, news: bool) -> bool:
        if news:
            self._core.pass_on(_INTENT, payload, _key(name))
        else:
            self._core.stats.duplicates += 1
        return news

    def _apply_join(self, intent: JoinIntent, evidence: int = JOIN) -> bool:
        """Apply a join intent, and return whether the intent was new."""
        entry = self._table.get(intent.node)
        if entry is None:
            return self._store_early(intent.node, intent.ltime, evidence)
        if intent.ltime < entry.status_ltime:
            return False
        if intent.ltime == entry.status_ltime:
            known, entry.evidence = entry.evidence, entry.evidence | evidence
            if not (known == LEAVE and evidence & JOIN):
                return False
        else:
            entry.status_ltime, entry.evidence = intent.ltime, evidence
        if entry.status is LEAVING and not self._is_self(entry):
            self._stays(entry)
        return True

    def _apply_leave(self, intent: LeaveIntent) -> bool:
        """Apply a leave intent; return True if the intent is new and should be gossiped further."""
        entry = self._table.get(intent.node)
        if entry is None:
            return self._store_early(intent.node, intent.ltime, LEAVE)
        if self._is_self(entry) and not self._core.leaving:
            # Also refute a leave that has the same time as the join, because members that missed
            # the join may accept the leave.
            if intent.ltime >= entry.status_ltime:
                self._core.stats.refutations += 1
                self.announce()
            return False
        if intent.ltime < entry.status_ltime:
            return False
        if intent.ltime == entry.status_ltime and entry.evidence != NO_INTENT:
            entry.evidence |= LEAVE
            return False
        # Store the intent's time even if the status is unchanged. Otherwise every copy of the
        # intent would be treated as new, and forwarded forever.
        entry.status_ltime, entry.evidence = intent.ltime, LEAVE
        if entry.status is ALIVE:
            self._table.set_status(entry, LEAVING)
            self._changes.outdate(entry.member)
        elif entry.status is FAILED:
            self._depart(entry)
        if intent.prune and not self._is_self(entry):
            self._prune(entry)
        return True

    def _store_early(self, name: str, ltime: int, evidence: int) -> bool:
        """Buffer an intent for a member that is not known yet; return whether it is new.

        Deviation: a repeated intent restarts the timeout. `unknown` thus names a member for as long
        as state exchanges list it.
        """
        known = self._early.get(name)
        if known is not None:
            if ltime < known.ltime:
                return False
            if ltime == known.ltime:
                evidence |= known.evidence
            self._early.move_to_end(name)
        self._early[name] = _EarlyIntent(ltime, evidence, self._core.now)
        if len(self._early) > self._core.config.recent_intents_max:
            self._early.popitem(last=False)
        return known is None or (ltime, evidence) != (known.ltime, known.evidence)

    def _prune(self, entry: Entry) -> None:
        """Remove a member because of a leave intent with the `prune` flag.

        Unless the member has left, wait for the intent to propagate. A rejoin or a refutation
        cancels the removal in the meantime.
        """
        if entry.status is LEFT:
            self._forget(entry)
        elif entry.prune_timer is None:
            core = self._core
            delay = core.config.broadcast_timeout + core.config.leave_propagate_delay
            entry.prune_timer = core.timers.arm(core.now + delay, self._prune_now, entry)

    def _prune_now(self, entry: Entry) -> None:
        entry.prune_timer = None
        self._forget(entry)

    def _forget(self, entry: Entry) -> None:
        """Remove a pruned member from the member table.

        The Lamport time of the newest join or leave intent about the member stays stored, because
        an older intent may still be in flight. Without the stored time, the older intent would look
        new, and would be queued for rebroadcast. In the queue, the older intent would replace the
        leave intent that pruned the member.
        """
        self._erase([entry])
        self._store_early(entry.member.name, entry.status_ltime, JOIN)

    # --- this member's intents ---------------------------------------------------------------

    def announce(self) -> None:
        """Broadcast a join intent that is newer than all known intents about this member."""
        core = self._core
        own = self._own()
        own.status_ltime, own.evidence = core.clock.time, JOIN
        core.clock.witness(own.status_ltime)
        core.clock_moved()
        payload = encode_join(JoinIntent(own.status_ltime, core.name))
        core.originate(_INTENT, payload, key=_key(core.name))

    def declare_leave(self, name: str, *, prune: bool) -> int:
        """Apply and broadcast a leave intent for a member; return the broadcast's `number`."""
        core = self._core
        intent = LeaveIntent(core.clock.time, name, prune)
        core.clock.increment()
        core.clock_moved()
        self._apply_leave(intent)
        return core.originate(_INTENT, encode_leave(intent), key=_key(name))

    def rejoin(self) -> None:
        """Announce that this member has rejoined after a leave."""
        own = self._own()
        if own.status is LEFT:
            self._core.stats.member_join += 1
            self._returned(own)
            self._core.remember(Alive(own.member.name, own.member.address))
            self._changed(Change.JOIN, own.member)
        else:
            self._stays(own)
        self.announce()

    # --- push/pull ---------------------------------------------------------------------------

    def describe(self, state: PushPull) -> None:
        """Write the members' statuses and their Lamport times into the push/pull `state`. O(n)."""
        state.ltime = self._core.clock.time
        state.status_ltimes = {entry.member.name: entry.status_ltime for entry in self._table}
        state.left = tuple(self._table.left)
        state.leaving = tuple(entry.member.name for entry in self._table if entry.status is LEAVING)
        state.staying = tuple(
            entry.member.name for entry in self._table if entry.evidence == JOIN_AND_LEAVE
        )

    def merge(self, state: PushPull, source: Source) -> None:
        """Merge the member statuses in a peer's push/pull `state`, without gossiping them.

        The running time is linear in the number of members. A Lamport time in `state` is
        implausible if it exceeds the local clock by more than `ltime_jump_max`. The merge stops at
        the first implausible time, because the rest of `state` cannot be trusted either.
        """
        core = self._core
        # The peer's clock is one higher than the Lamport time of its newest message.
        if state.ltime and not core.witness(core.clock, state.ltime - 1, source):
            return
        ltimes = state.status_ltimes
        gone = dict.fromkeys(state.left)
        # Apply leaves first, so that a join with the same time is applied after them.
        for name in gone:
            if not self._merge_left(name, ltimes.get(name, 0), source):
                return
        for name in state.leaving:
            if name not in gone:
                if not self._is_plausible(name, ltimes.get(name, 0), source):
                    return
                gone[name] = None
                self._apply_leave(LeaveIntent(ltimes.get(name, 0), name))
        staying = dict.fromkeys(state.staying, JOIN_AND_LEAVE)
        for name, ltime in ltimes.items():
            evidence = staying.get(name, NO_INTENT)
            if name not in gone and not self._merge_present(name, ltime, evidence, source):
                return

    def prune_snapshot(self, *, is_own_join: bool) -> None:
        """After a state exchange, record the members that departed while this one was stopped.

        Deviation: Serf's snapshot keeps listing them.
        """
        core, table = self._core, self._table
        if not self._recovered or table.active_count <= 1:
            return
        absent = [name for name in self._recovered if table.get(name) is None]
        if is_own_join or len(absent) < len(self._recovered) or core.now >= self._rejoin_until:
            self._recovered = []
            for name in absent:
                core.remember(NotAlive(name))

    def _merge_present(self, name: str, ltime: int, evidence: int, source: Source) -> bool:
        """Merge the push/pull record of the member `name`, which the peer does not list as left.

        Return False, and apply nothing, if `ltime` is too far ahead of the local Lamport clock.
        """
        core, entry = self._core, self._table.get(name)
        if entry is not None and ltime <= entry.status_ltime and evidence == NO_INTENT:
            return True  # Nearly all of a periodic exchange is known already.
        if not self._is_plausible(name, ltime, source):
            return False
        if name == core.name and ltime > self._own().status_ltime and not core.leaving:
            # The peer has an intent about this member that came from another member or from an
            # earlier run.
            core.stats.refutations += 1
            self.announce()
        else:
            self._apply_join(JoinIntent(ltime, name), evidence)
        return True

    def _merge_left(self, name: str, ltime: int, source: Source) -> bool:
        """Apply a peer's claim that the member `name` has left; return False if it is implausible.

        The claim is applied as a leave intent with the Lamport time `ltime + 1`. A leave intent
        with `ltime` itself could tie with the member's join intent, and a join intent wins a tie.
        """
        entry = self._table.get(name)
        if entry is not None and entry.status is LEFT:
            # Deviation: Serf increments the Lamport time in every exchange, even if the member is
            # already marked as left.
            if not self._is_plausible(name, ltime, source):
                return False
            entry.status_ltime = max(entry.status_ltime, ltime)
            return True
        ltime = min(ltime + 1, LTIME_MAX)
        if not self._is_plausible(name, ltime, source):
            return False
        self._apply_leave(LeaveIntent(ltime, name))
        return True

    # --- periodic work -----------------------------------------------------------------------

    def _reap(self, _: object) -> None:
        """Remove the failed members, left members and stored intents whose timeouts expired."""
        core, table = self._core, self._table
        config = core.config
        core.timers.arm(core.now + config.reap_interval, self._reap)
        lists = (table.failed, config.reconnect_timeout), (table.left, config.tombstone_timeout)
        expired = []
        for names, timeout in lists:
            for name in names:
                entry = table.get(name)
                assert entry is not None
                if self._is_self(entry):
                    continue
                limit = timeout
                if self._forget_after is not None:
                    limit = self._forget_after(entry.member, timeout)
                if core.now - entry.gone_at > limit:
                    expired.append(entry)
        if expired:
            self._erase(expired)
        oldest = core.now - config.recent_intent_timeout
        while self._early and next(iter(self._early.values())).at < oldest:
            self._early.popitem(last=False)

    def _reconnect(self, _: object) -> None:
        """Emit `Reconnect` for a random failed member, with the probability failed / active."""
        core, failed = self._core, self._table.failed
        core.timers.arm(core.now + core.config.reconnect_interval, self._reconnect)
        if not failed or core.leaving:
            return
        if core.rng.random() * max(1, self._table.active_count) > len(failed):
            return
        entry = self._table.get(core.rng.choice(list(failed)))
        assert entry is not None
        core.emit(Reconnect(entry.member.name, entry.member.address))

    def _make_room(self) -> bool:
        """Evict one other member that has failed or left; return whether a member was evicted."""
        for name in chain(self._table.failed, self._table.left):
            entry = self._table.get(name)
            assert entry is not None
            if not self._is_self(entry):
                self._erase([entry])
                return True
        return False

    def _erase(self, entries: list[Entry]) -> None:
        core = self._core
        for entry in entries:
            if is_active(entry):
                # Deviation: Serf's snapshot keeps listing a member that was pruned.
                self._remember_gone(entry)
            core.timers.cancel(entry.prune_timer)
            entry.prune_timer = None
            self._table.remove(entry)
        core.member_count = len(self._table)
        core.stats.member_reap += len(entries)
        members = [entry.member for entry in entries]
        if self._coalesced:
            for member in members:
                self._changed(Change.REAP, member)
        else:
            core.emit(MembersChanged(Change.REAP, tuple(members)))

    # --- internals ---------------------------------------------------------------------------

    def flush(self) -> None:
        """Emit the `MembersChanged` events for the changes that were buffered for coalescing."""
        self._core.outputs.extend(self._changes.flush())

    def _changed(self, change: Change, member: Member) -> None:
        if not self._coalesced:
            self._core.emit(MembersChanged(change, (member,)))
            return
        self._changes.add(change, member)
        self._window.extend()
        if len(self._changes) >= self._core.config.coalesced_max:
            self.stop()

    def _own(self) -> Entry:
        entry = self._table.get(self._core.name)
        assert entry is not None
        return entry

    def _is_self(self, entry: Entry) -> bool:
        return entry.member.name == self._core.name


def _key(name: str) -> str:
    """Return the `Broadcast.key` for a join or leave intent about the member `name`.

    A newer broadcast replaces an older broadcast that has the same key.
    """
    return "intent:" + name
