"""Routes outputs between the parts of `SerfAgent`: memberlist, Serf events and coordinates.

Source: serf's serf.go, delegate.go.
"""

from __future__ import annotations

from collections import deque
from contextlib import suppress
from math import isfinite
from typing import Final, Protocol, TypeAlias

from attrs import field, frozen

import memberlist
import serfevents
from memberlist import (
    Address,
    BroadcastFinished,
    CloseStream,
    JoinFinished,
    Keyring,
    KeyringError,
    MemberFailed,
    MemberJoined,
    MemberLeft,
    Memberlist,
    MemberlistError,
    MemberlistLeft,
    MemberUpdated,
    MessageReceived,
    NameConflict,
    Node,
    OpenStream,
    PingCompleted,
    SendDatagram,
    SendMessage,
    SendStream,
    UserStateReceived,
)
from serfevents import (
    Broadcast,
    Change,
    ChangeKeyring,
    KeyChange,
    LeaveMembership,
    MembersChanged,
    NameConflictDecided,
    Reconnect,
    Recovered,
    Rejoin,
    Remember,
    SendReply,
    SerfEvents,
    UpdateMeta,
)
from serfevents.records import Record
from shoal.serf.coordinates import Coordinates
from shoal.serf.pool import refusal

#: The error message for each kind of failed gossip keyring change, in Serf's wording.
KEY_ERRORS = {
    KeyChange.INSTALL: "key size must be 16, 24 or 32 bytes",
    KeyChange.USE: "Requested key is not in the keyring",
    KeyChange.REMOVE: "Removing the primary key is not allowed",
}

#: The types of `memberlist` output that request network I/O, and therefore concern only the caller.
_EFFECTS: Final = frozenset({SendDatagram, SendMessage, OpenStream, SendStream, CloseStream})


@frozen
class StoreKeys:
    """A request from `SerfAgent` to its caller to persist the gossip encryption keys.

    After writing the keys to disk, the caller must call `SerfAgent.keys_stored(number, now)`.

    Attributes:
        number: The ID of this request, to pass to `SerfAgent.keys_stored`.
        keys: All gossip encryption keys, with the primary key first.
    """

    number: int
    keys: tuple[bytes, ...] = field(repr=False)


@frozen
class NotSent:
    """An event: `memberlist` rejected a request to send or broadcast a payload.

    Attributes:
        payload: The payload.
        reason: The reason for the rejection.
    """

    payload: bytes = field(repr=False)  # may contain an encryption key
    reason: str


@frozen
class WrongPool:
    """Emitted when a join is aborted because the Consul gossip pool would reject this member.

    Attributes:
        reason: A message that explains the rejection; `shoal.serf.pool.refusal` has the rules.
    """

    reason: str


@frozen
class SnapshotFailed:
    """An event: the agent's `snapshot` could not be written. The next change retries."""

    reason: str


class SnapshotStorage(Protocol):
    """Where a `SerfAgent` keeps its members and clocks, such as `shoal.disk.SerfSnapshot`."""

    @property
    def recovered(self) -> Recovered:
        """The state from before the restart."""

    def append(self, record: Record, /) -> None:
        """Write a record, or raise `OSError`."""

    def resume(self) -> None:
        """Record members again after a leave."""


Output: TypeAlias = (
    memberlist.Output
    | serfevents.Event
    | Remember
    | StoreKeys
    | NotSent
    | WrongPool
    | SnapshotFailed
)
"""What `SerfAgent.poll` returns."""


class Routing:
    """The base class of `SerfAgent`; passes outputs between the agent's inner state machines.

    Outputs that are meant for the caller are queued until `SerfAgent.poll` returns them. The
    subclass creates the state machines.

    Args:
        now: The current time, in seconds of the caller's clock.
        keyring: The encryption keys. The keyring is modified when the cluster changes its keys.
        stores_keys: Whether each successful keyring change emits `StoreKeys`, which the caller must
            acknowledge with `keys_stored`.

    Attributes:
        events: The `serfevents` state machine, for user events, queries and member statuses.
        membership: The `memberlist` state machine, for gossip and failure detection.
        coordinates: The network coordinates.
    """

    events: SerfEvents
    membership: Memberlist
    coordinates: Coordinates
    _snapshot: SnapshotStorage | None = None

    def __init__(self, now: float, keyring: Keyring | None, *, stores_keys: bool) -> None:
        self._outputs: deque[Output] = deque()
        self._now = now
        self._over = False
        # The earliest deadline of `membership` and `events`. Every input ends with a call of
        # `_route`, which updates the deadline.
        self._deadline: float | None = None
        self._keyring = keyring
        self._stores_keys = stores_keys
        self._broadcasts: dict[int, int] = {}  # memberlist's number -> serfevents' number
        self._numbers: dict[int, int] = {}  # the inverse
        self._joins: dict[int, None] = {}  # the application's joins
        # The joins after a restart, each with the addresses and names to try if the join fails.
        self._rejoins: dict[int, tuple[tuple[Address, ...], tuple[str, ...]]] = {}

    def _advance(self, now: float) -> bool:
        """Advance the current time to `now`; return whether the agent is still running."""
        if not isfinite(now):
            raise ValueError(f"now must be finite, not {now}")
        if now > self._now:  # noqa: PLR1730 - `max` would double the time of this method
            self._now = now
        return not self._over

    def _route(self) -> None:
        """Route all outputs of the memberlist and Serf state machines; update `_deadline`."""
        membership, events = self.membership, self.events
        while not self._over:
            if (output := membership.poll()) is not None:
                if type(output) in _EFFECTS:
                    self._outputs.append(output)
                else:
                    self._from_membership(output)
            elif (event := events.poll()) is not None:
                self._from_events(event)
            elif self._numbers and (obsolete := events.obsolete_broadcasts):
                for number in obsolete:
                    membership.cancel_broadcast(self._numbers[number], self._now)
            else:
                self._deadline = self._earliest_deadline()
                return
        self._deadline = None

    def _earliest_deadline(self) -> float | None:
        """Return the next deadline of the Serf and memberlist state machines, or None."""
        due, own = self.membership.next_timeout(), self.events.next_timeout()
        return due if own is None else own if due is None or own < due else due

    def _from_membership(self, output: memberlist.Output) -> None:
        """Pass one `memberlist` event to `serfevents`, the coordinates or the caller of `poll`."""
        events, now = self.events, self._now
        match output:
            case MessageReceived(source, payload):
                events.receive(payload, source, now)
                return
            case UserStateReceived(source, state, join):
                events.merge(state, now, join=join, source=source)
                return
            case BroadcastFinished(number):
                if (ours := self._broadcasts.pop(number, None)) is not None:
                    del self._numbers[ours]
                    events.broadcast_finished(ours, now)
                return
            case PingCompleted(_, name, rtt, payload):
                if self.coordinates.learn(name, rtt, payload):
                    self.membership.update_ping_payload(self.coordinates.payload, now)
            case JoinFinished(number, contacted):
                self._join_finished(number, contacted)
            case MemberlistLeft():
                events.membership_left(now)
            case _:
                self._report_member(output)
        self._outputs.append(output)

    def _report_member(self, output: memberlist.Output) -> None:
        """Report a member's join, update, failure or leave, or a name conflict, to `SerfEvents`."""
        events, now = self.events, self._now
        match output:
            case MemberJoined(node):
                events.member_joined(node.name, node.address, node.meta, node.versions, now)
            case MemberUpdated(node):
                events.member_updated(node.name, node.address, node.meta, node.versions, now)
            case MemberFailed(node):
                events.member_failed(node.name, now)
            case MemberLeft(node):
                events.member_left(node.name, now)
            case NameConflict(existing, other):
                events.name_conflict(existing.name, other.address, now)

    def _from_events(self, output: serfevents.Output) -> None:  # noqa: C901, PLR0912 - a table
        """Execute a `serfevents` output that is meant for memberlist, or queue it for `poll`."""
        membership, now = self.membership, self._now
        match output:
            case Broadcast():
                self._broadcast(output)
            case SendReply(to, _, payload):
                try:
                    membership.message(to, payload, now)
                except (MemberlistError, ValueError) as error:  # A peer sent an invalid name.
                    self._outputs.append(NotSent(payload, str(error)))
            case UpdateMeta():
                pass  # `SerfAgent.set_tags` has already updated memberlist.
            case ChangeKeyring():
                self._change_keyring(output)
            case Reconnect(name, address):
                with suppress(MemberlistError):  # `Reconnect` will be emitted again
                    membership.look_for(name, address, now)
            case Rejoin(addresses, names):
                self._rejoin(addresses, names)
            case LeaveMembership():
                membership.leave(now, timeout=self.events.config.broadcast_timeout)
            case Remember(record) if self._snapshot is not None:
                try:
                    self._snapshot.append(record)
                except OSError as error:
                    self._outputs.append(SnapshotFailed(str(error)))
            case NameConflictDecided(kept=False):
                self._outputs.append(output)
                self._over = True
            case MembersChanged(Change.REAP, members):
                for member in members:
                    membership.forget(member.name, now)
                    self.coordinates.forget(member.name)
                self._outputs.append(output)
            case _:
                self._outputs.append(output)

    def _broadcast(self, wanted: Broadcast) -> None:
        """Gossip a payload; emit `NotSent` if `memberlist` rejects the payload."""
        number, payload = wanted.number, wanted.payload
        try:
            theirs = self.membership.broadcast(
                payload, self._now, key=wanted.key, priority=wanted.rank, to_all=wanted.to_all
            )
        except MemberlistError as error:
            self._outputs.append(NotSent(payload, str(error)))
            self.events.broadcast_finished(number, self._now)
        else:
            self._broadcasts[theirs] = number
            self._numbers[number] = theirs

    def _fits(self, others: list[Node]) -> bool:
        """Return whether this member may join the pool of `others`; if not, emit `WrongPool`."""
        reason = refusal(self.events.own.tags, others)
        if reason is not None:
            self._outputs.append(WrongPool(reason))
        return reason is None

    # --- joins -------------------------------------------------------------------------------

    def _join_finished(self, number: int, contacted: int) -> None:
        if number in self._joins:
            del self._joins[number]
            self.events.join_ended(contacted, self._now)
        elif not contacted and number in self._rejoins:
            self._rejoin(*self._rejoins[number])
        self._rejoins.pop(number, None)

    def _rejoin(self, addresses: tuple[Address, ...], names: tuple[str, ...]) -> None:
        """After a restart, rejoin the previous cluster by contacting `addresses[0]`.

        If that join fails, `_join_finished` tries the remaining addresses in order.
        """
        if addresses:
            with suppress(MemberlistError):  # this member is about to leave again
                number = self.membership.join(addresses[:1], self._now, names=names[:1])
                self._rejoins[number] = addresses[1:], names[1:]

    # --- keys --------------------------------------------------------------------------------

    def _change_keyring(self, wanted: ChangeKeyring) -> None:
        """Apply a keyring change, and report the result to `serfevents`.

        If `stores_keys` is true, a success is reported only once the application has handled
        `StoreKeys` and called `keys_stored`.
        """
        keyring, error = self._keyring, ""
        assert keyring is not None
        try:
            match wanted.change:
                case KeyChange.INSTALL:
                    keyring.add(wanted.key)
                case KeyChange.USE:
                    keyring.use(wanted.key)
                case _:
                    keyring.remove(wanted.key)
        except (KeyringError, ValueError):
            error = KEY_ERRORS[wanted.change]
        if self._stores_keys and not error:
            self._outputs.append(StoreKeys(wanted.number, keyring.keys))
        else:
            self.events.keyring_changed(wanted.number, self._now, error=error)
