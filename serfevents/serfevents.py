"""The `SerfEvents` state machine: a sans-I/O implementation of Serf's protocol for one member.

This module contains the state machine's public methods, which validate their arguments and delegate
to other modules. The main protocol rules are in user_events.py, queries.py (outgoing queries),
incoming_queries.py, membership.py (statuses and intents), keys.py (encryption keys) and
conflict.py (name conflicts). The state machine does not depend on memberlist: the caller passes
memberlist's events to the state machine, and calls memberlist as the state machine's outputs
request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import islice
from random import Random
from typing import Any, Final, NoReturn, TypeVar

from attrs import asdict

from serfevents.arguments import (
    JUMP_MIN,
    TIME_MAX,
    check_address,
    check_bytes,
    check_forget_after,
    check_keys,
    check_name,
    check_record,
    check_relay_factor,
    check_text,
    check_time,
    check_timeout,
    check_type,
    later_time,
    own_stream,
)
from serfevents.config import PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN, Config
from serfevents.conflict import NameConflicts
from serfevents.core import Core
from serfevents.departure import Departure
from serfevents.errors import DecodeError, NotRunning, SerfEventsError, UnsupportedVersion
from serfevents.filters import encode_filters
from serfevents.history import History
from serfevents.incoming_queries import IncomingQueries
from serfevents.keys import LIST_KEYS, KeyManager, Keys
from serfevents.member_table import MemberTable, is_active
from serfevents.members import Member
from serfevents.membership import Membership
from serfevents.outputs import (
    KeyChange,
    Kind,
    Output,
    QueryReceived,
    Rejoin,
    Rotation,
    UpdateMeta,
)
from serfevents.queries import (
    INTERNAL_PREFIX,
    PING,
    QUERY_VERSION,
    Queries,
    check_filter_arguments,
)
from serfevents.recent import RecentPayloads
from serfevents.records import Address, Alive, Recovered
from serfevents.rotation import KeyRotation, check_key, check_rotation
from serfevents.stats import Stats
from serfevents.tags import encode_tags
from serfevents.user_events import UserEvents
from serfevents.wire.messages import MessageType, PushPull, Query
from serfevents.wire.states import decode_clocks, decode_state, encode_shortened, encode_state

_T = TypeVar("_T")

#: The default minimum, maximum and current memberlist protocol version in `versions`.
MEMBERLIST_VERSIONS: Final = bytes((1, 5, 2))

#: Maximum timeout of a query, in seconds.
QUERY_TIMEOUT_MAX: Final = 86400.0

#: The number of most recent user events that a member without peers keeps in its gossip queue until
#: a peer joins. Older events reach that peer only through a push/pull state exchange, so that they
#: do not delay new events.
EVENTS_KEPT_ALONE: Final = 32
#: The seconds for which they stay in the queue.
_WAIT_FOR_PEER: Final = 60.0

_GOSSIPED: Final = (
    MessageType.USER_EVENT.value,
    MessageType.QUERY.value,
    MessageType.JOIN.value,
    MessageType.LEAVE.value,
)


class SerfEvents:
    """One member's Serf state machine; the caller supplies messages and time, and does the I/O.

    The input methods, such as `receive`, `handle_timeout` and `fire`, take the caller's monotonic
    time in seconds as their last positional argument. These methods queue outputs (events to report
    and I/O to perform), which `poll` returns one by one. Options are keyword arguments.

    Examples:
        >>> from random import Random
        >>> from serfevents import Broadcast, UserEventReceived
        >>> web = SerfEvents("web", ("10.0.0.1", 7946), rng=Random(), now=0.0)
        >>> db = SerfEvents("db", ("10.0.0.2", 7946), rng=Random(), now=0.0)
        >>> ltime = web.fire("deploy", b"v2", 1.0)
        >>> for output in iter(web.poll, None):
        ...     if isinstance(output, Broadcast):  # normally gossiped by memberlist
        ...         db.receive(output.payload, ("10.0.0.1", 7946), 1.1)
        >>> [each.name for each in iter(db.poll, None) if isinstance(each, UserEventReceived)]
        ['deploy']

    Args:
        name: The member's name, which must be unique in the cluster and at most 128 bytes.
        address: The IP and port at which peers reach this member, and to which they send responses.
            None if members are addressed by name; every address is then `(name, 0)`.
        config: The member's configuration.
        rng: The only source of randomness: `Random()` in production, a seeded generator in tests.
            The member seeds a private generator from its name, `now` and one number from `rng`. Two
            members, or two starts of one, therefore differ even if `rng` has the same seed.
        now: The current time.
        tags: This member's tags. The `meta` property holds the encoded tags; pass that value to
            memberlist as the metadata.
        versions: Six bytes: memberlist's minimum, maximum and current protocol version, followed by
            Serf's minimum, maximum and current protocol version. None selects the defaults.
        keys: A function without side effects that returns the gossip encryption keys, primary key
            first. Pass None if gossip is not encrypted.
        recovered: The state recovered from the snapshot of an earlier run.
        forget_after: A function without side effects that overrides how long a failed or left
            member stays in the member list. The function takes the member and the configured
            timeout, and returns the timeout to use, in seconds.

    Raises:
        ValueError, TypeError: An argument such as `name` or `address` is out of range or has the
            wrong type.
        PayloadTooLarge: The encoded `tags` exceed 512 bytes.
    """

    def __init__(
        self,
        name: str,
        address: Address | None,
        config: Config = Config(),  # noqa: B008 -- frozen
        *,
        rng: Random,
        now: float,
        tags: Mapping[str, str] = {},
        versions: bytes | None = None,
        keys: Callable[[], Sequence[bytes]] | None = None,
        recovered: Recovered = Recovered(),  # noqa: B008 -- frozen
        forget_after: Callable[[Member, float], float] | None = None,
    ) -> None:
        check_name(name)
        check_time(now)
        check_type(config, Config, "config")
        check_type(recovered, Recovered, "recovered")
        check_keys(keys)
        check_forget_after(forget_after)
        self._meta = encode_tags(tags, config.protocol_version)
        if versions is None:
            versions = MEMBERLIST_VERSIONS + bytes(
                (PROTOCOL_VERSION_MIN, PROTOCOL_VERSION_MAX, config.protocol_version)
            )
        elif len(check_bytes(versions, "versions")) != 6:
            raise ValueError(f"versions must be six bytes, not {versions!r}")
        named = (name, 0)
        self._address = named if address is None or address == named else check_address(address)
        # A restart may repeat the seed, but must not repeat the IDs of its queries.
        stream = own_stream(rng, f"{name} {float(now)}" if now else name)
        self._core = Core(name, config, stream, now, recovered)
        self._wire(keys, forget_after, recovered)
        self._recent = RecentPayloads(config.recent_payloads_max)
        self._stopped = self._shut_down = False
        self._joins = 0
        self._alone_until = now  # when this member last gained a first peer
        self._membership.joined(name, self._address, self._meta, versions)
        self._membership.start()
        self._offer_rejoin(recovered)

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.name!r}: {self._summary()}>"

    def _summary(self) -> str:
        """Describe the state for a `repr`. It reads only single fields, so any thread may call."""
        state = "stopped" if self._stopped else "leaving" if self._core.leaving else "alive"
        return f"{state}, known members: {len(self._table)}"

    def __copy__(self) -> NoReturn:
        raise TypeError("a shallow copy of SerfEvents would share its state with the original")

    def _wire(
        self,
        keys: Callable[[], Sequence[bytes]] | None,
        forget_after: Callable[[Member, float], float] | None,
        recovered: Recovered,
    ) -> None:
        """Create the objects that implement the protocol, and register the message handlers."""
        core, table = self._core, MemberTable()
        self._table = table
        self._history = History(core, table, recovered)
        self._incoming = IncomingQueries(core, table, _after(recovered.query_clock))
        self._queries = Queries(
            core, table, self._address, self._incoming.take_own, self._incoming.announce
        )
        self._incoming.queries = self._queries
        self._membership = Membership(
            core, table, recovered, forget_after=forget_after, gone=self._queries.member_gone
        )
        self._departure = Departure(core, table, self._membership, self._finish)
        self._events = UserEvents(core, _after(recovered.event_clock))
        self._keys = Keys(core, self._incoming, keys)
        self._manager = KeyManager(core, table, self._queries)
        self._rotation = KeyRotation(core, table, self._manager, self._history, self._membership)
        self._conflicts = NameConflicts(core, table, self._queries, self._incoming, self._stop)
        self._incoming.internal[PING.removeprefix(INTERNAL_PREFIX)] = _answer_nothing
        self._handlers: dict[int, Callable[[bytes, str | Address | None], bool]] = {
            MessageType.USER_EVENT.value: self._events.receive,
            MessageType.QUERY.value: self._incoming.receive,
            MessageType.QUERY_RESPONSE.value: self._queries.receive,
            MessageType.JOIN.value: self._membership.receive_join,
            MessageType.LEAVE.value: self._membership.receive_leave,
            MessageType.RELAY.value: self._incoming.relay,
        }

    def _offer_rejoin(self, recovered: Recovered) -> None:
        """Emit `Rejoin` with the peers that the snapshot records as alive, if there are any."""
        core = self._core
        by_name = not self._address[1]
        others = [
            member
            for member in recovered.alive
            if member.name != core.name and by_name == (not member.address[1])
        ]
        if others:
            core.rng.shuffle(others)
            addresses = tuple(member.address for member in others)
            core.emit(Rejoin(addresses, tuple(member.name for member in others)))

    # --- queries -----------------------------------------------------------------------------

    @property
    def name(self) -> str:
        """This member's name."""
        return self._core.name

    @property
    def config(self) -> Config:
        """This member's configuration."""
        return self._core.config

    @property
    def meta(self) -> bytes:
        """This member's tags, encoded as the metadata that memberlist announces."""
        return self._meta

    @property
    def own(self) -> Member:
        """This member's record."""
        entry = self._table.get(self._core.name)
        assert entry is not None
        return entry.member

    @property
    def members(self) -> tuple[Member, ...]:
        """All known members, in the order in which they were added to the member list.

        The result includes this member, and members that have failed or left.

        Complexity: O(n) after a member has changed. Until the next change, every call returns the
        same tuple in O(1).
        """
        return self._table.members

    @property
    def alive_members(self) -> tuple[Member, ...]:
        """Those of `members` whose status is `ALIVE`; also the same tuple until a member changes.

        Departed members add no cost.
        """
        return self._table.alive

    def member(self, name: str) -> Member | None:
        """Return the member called `name`, whatever its status, or None if it is unknown. O(1)."""
        entry = self._table.get(check_text(name, "name"))
        return None if entry is None else entry.member

    def state(
        self,
        join: bool = False,  # noqa: ARG002
        *,
        at: float | None = None,
        size_max: int | None = None,
    ) -> bytes:
        """Return the encoded Serf state that memberlist sends as `user_state` in a push/pull.

        Without `size_max`, the call has no side effects. Complexity: O(members + buffered events).

        Args:
            join: Ignored; memberlist passes it.
            at: The current time, for the events' ages. The default is the time of the last input.
            size_max: The most bytes that memberlist can send. A larger state omits the members that
                have left, or if necessary all but the Lamport clocks and this member. The omission
                is reported in a `PayloadRejected` with the reason `own-state-too-large`.
        """
        if at is not None:
            check_time(at)
        if size_max is not None:
            check_type(size_max, int, "size_max")
        core = self._core
        state = PushPull(
            event_ltime=core.event_clock.time,
            events=self._events.recent(core.now if at is None else max(at, core.now)),
            query_ltime=core.query_clock.time,
        )
        self._membership.describe(state)
        data = encode_state(state)
        if size_max is None or len(data) <= size_max:
            return data
        problem = f"this member's push/pull state has {len(data)} bytes; the limit is {size_max}"
        data, omitted = encode_shortened(state, core.name, size_max)
        core.reject(None, "own-state-too-large", f"{problem}, so it omits {omitted}")
        return data

    def statistics(self) -> dict[str, str]:
        """Return the member counts, Lamport clocks, queue lengths and encryption status.

        Each value has the same key as in the output of `serf info`.
        """
        core, table = self._core, self._table
        values = {
            "members": len(table),
            "failed": len(table.failed),
            "left": len(table.left),
            "member_time": core.clock.time,
            "event_time": core.event_clock.time,
            "query_time": core.query_clock.time,
            "intent_queue": core.depth(Kind.INTENT),
            "event_queue": core.depth(Kind.EVENT),
            "query_queue": core.depth(Kind.QUERY),
        }
        encrypted = str(self._keys.is_encrypted).lower()
        return {key: str(value) for key, value in values.items()} | {"encrypted": encrypted}

    @property
    def stats(self) -> Stats:
        """The state machine's metrics counters, which the caller must not modify."""
        return self._core.stats

    @property
    def default_query_timeout(self) -> float:
        """The timeout in seconds that `query` uses if no `timeout` is given."""
        return self._queries.default_timeout

    @property
    def rotation(self) -> Rotation | None:
        """The progress of the current key rotation, if any."""
        return self._rotation.running

    @property
    def unsent(self) -> int:
        """The number of this member's own events and queries that are still being gossiped."""
        return self._core.own_depths[Kind.EVENT] + self._core.own_depths[Kind.QUERY]

    @property
    def obsolete_broadcasts(self) -> tuple[int, ...]:
        """The `Broadcast.number` of each broadcast that the caller should stop gossiping.

        After cancelling such a broadcast, call `broadcast_finished`. The broadcast of an event or
        query is obsolete once a newer message has displaced that event or query from this member's
        duplicate-detection window. So is an event that has waited a minute for a first peer.

        While this member has no alive or leaving peers, these broadcasts are obsolete too:

        - The broadcasts of this member's finished queries, and of other members' queries.
        - The oldest event broadcasts, so that at most `EVENTS_KEPT_ALONE` remain. This limit does
          not apply while a join is in progress.
        """
        core = self._core
        events, queries = core.backlogs.values()  # hot path: hashing an enum is slow
        _, queued_queries, queued_events = core.queued.values()
        numbers = events.expired | queries.expired
        alone_until = self._alone_until
        if self._table.active_count <= 1:
            alone_until = core.now
            for number, queued in queued_queries.items():
                if queued.is_finished or not queued.is_own:
                    numbers[number] = None
            kept = min(EVENTS_KEPT_ALONE, core.depth_max - 1)
            surplus = 0 if self._joins else max(len(queued_events) - kept, 0)
            numbers |= dict.fromkeys(islice(queued_events, surplus))
        for number, queued in queued_events.items():
            if alone_until - queued.at < _WAIT_FOR_PEER:
                break
            numbers[number] = None
        return tuple(numbers)

    @property
    def is_leaving(self) -> bool:
        """Whether `leave` was called without a later `rejoin`."""
        return self._core.leaving

    @property
    def is_over(self) -> bool:
        """Whether this member has left, was shut down, or has lost a name conflict.

        While this property is true, network input is ignored, and methods such as `fire` raise
        `NotRunning`.
        """
        return self._stopped

    # --- outputs and time --------------------------------------------------------------------

    def poll(self) -> Output | None:
        """Remove and return the oldest pending output; return None if there is none."""
        outputs = self._core.outputs
        return outputs.popleft() if outputs else None

    def next_timeout(self) -> float | None:
        """Return the time at which `handle_timeout` must be called, or None if no timer is set.

        The call has no side effects.
        """
        return self._core.timers.next()

    def handle_timeout(self, now: float) -> None:
        """Fire the timers that are due at `now`. However late the call is, each fires only once."""
        self._advance(now)
        if self._stopped:
            return
        core = self._core
        # A timer that a callback re-arms is due later, unless its period is 0.
        while (due := core.timers.pop_due(core.now)) is not None:
            due[0](due[1])
            self._incoming.direct.expire(core.now)

    # --- inputs from the network -------------------------------------------------------------

    def receive(self, payload: bytes, source: str | Address | None, now: float) -> None:
        """Process a user message that memberlist received by gossip or directly from a peer.

        A malformed `payload` is rejected without raising an exception.
        """
        if type(payload) is not bytes:
            raise TypeError(f"payload must be bytes, not {type(payload).__name__}")
        core = self._core
        if type(now) is not float or not now <= core.now:
            self._advance(now)
        if self._stopped:
            return
        stats = core.stats
        stats.messages_received += 1
        stats.bytes_received += len(payload)
        if payload in self._recent:
            stats.duplicates += 1
            return
        handler = self._handlers.get(payload[0]) if payload else None
        if handler is None:
            core.reject(source, "unknown-type", str(payload[:1]))
            return
        try:
            if handler(payload, source) and payload[0] in _GOSSIPED:
                self._recent.add(payload)
        except DecodeError as error:
            core.reject(source, error.reason, str(error))

    def merge(
        self, state: bytes, now: float, *, join: bool, source: str | Address | None = None
    ) -> None:
        """Merge a peer's push/pull state; `join` is true if the exchange was part of a join.

        A state that exceeds a limit of `Config`, or is malformed, causes `PayloadRejected`. Its
        Lamport clocks are still merged, because peers would otherwise drop this member's events and
        queries as too old. If only the member statuses are rejected, the events are merged too.
        """
        check_bytes(state, "state")
        if not self._enter(now):
            return
        core = self._core
        config = core.config
        try:
            decoded = decode_state(
                state,
                size_max=config.state_size_max,
                members_max=config.members_max,
                events_size_max=config.event_buffer_size_max,
            )
        except DecodeError as error:
            core.reject(source, error.reason, str(error))
            clocks = decode_clocks(state)
            self._membership.merge(clocks, source)
            self._merge_clocks(clocks, source)
            return
        try:
            self._membership.merge(decoded, source)
        except DecodeError as error:
            core.reject(source, error.reason, str(error))
        self._merge_clocks(decoded, source)
        is_own_join = join and self._joins > 0
        since, unknown = self._history.classify(decoded, is_own_join=is_own_join)
        self._events.merge(decoded, since, unknown, source)
        self._membership.prune_snapshot(is_own_join=is_own_join)

    def _merge_clocks(self, state: PushPull, source: str | Address | None) -> None:
        core = self._core
        # The peer's clock is one higher than the Lamport time of its newest message.
        if state.event_ltime:
            core.witness(core.event_clock, state.event_ltime - 1, source)
        if state.query_ltime:
            core.witness(core.query_clock, state.query_ltime - 1, source)

    def member_joined(
        self, name: str, address: Address, meta: bytes, versions: bytes, now: float
    ) -> None:
        """Handle memberlist's report that a member has joined.

        The member is either new, or was previously dead or had left.
        """
        check_record(name, meta, versions)
        if self._enter(now):
            if self._table.active_count <= 1:
                self._alone_until = self._core.now
            self._membership.joined(name, address, meta, versions)

    def member_updated(
        self, name: str, address: Address, meta: bytes, versions: bytes, now: float
    ) -> None:
        """Handle memberlist's report that a member's metadata, address or versions changed."""
        check_record(name, meta, versions)
        if self._enter(now):
            self._membership.updated(name, address, meta, versions)

    def member_failed(self, name: str, now: float) -> None:
        """Handle memberlist's report that a member was declared dead."""
        if not self._stopped:
            check_text(name, "name")
        if self._enter(now) and name != self._core.name:
            self._membership.failed(name)
            self._departure.member_gone()

    def member_left(self, name: str, now: float) -> None:
        """Handle memberlist's report that a member left gracefully."""
        if not self._stopped:
            check_text(name, "name")
        if self._enter(now) and name != self._core.name:
            self._membership.left(name)
            self._departure.member_gone()

    def name_conflict(self, name: str, other: Address, now: float) -> None:
        """Handle memberlist's report that a second address, `other`, claims a member's name."""
        if self._enter(now):
            self._conflicts.seen(name, other)

    # --- reports of the driver ---------------------------------------------------------------

    def broadcast_finished(self, number: int, now: float) -> None:
        """Report that the `Broadcast` with this `number` is no longer being gossiped.

        Call this method when the broadcast reaches its retransmit limit, is superseded by a newer
        broadcast, or is dropped.
        """
        is_running = self._enter(now)
        # Record the finished broadcast even after the state machine has stopped, because the queue
        # depth matters after `rejoin`.
        if self._core.broadcast_finished(number) and is_running:
            self._departure.broadcast_finished(number)

    def join_begun(self, now: float, *, ignore_old: bool, retry: bool = False) -> None:
        """Report that memberlist's `join` was called.

        Args:
            now: The current time.
            ignore_old: Whether to skip the earlier user events of a cluster that is new to this
                member. A join within its own cluster skips nothing. The option applies until the
                next `join_begun`.
            retry: Whether this join repeats the previous one. The events since the first attempt
                are then not old.
        """
        if self._enter(now):
            self._history.join_begun(retry=retry)
            self._events.set_replay(replay=not ignore_old)
            self._joins += 1

    def join_ended(self, contacted: int, now: float) -> None:
        """Report that memberlist's `join` has ended; `contacted` is the number of seeds reached.

        If at least one seed was reached and this member is not leaving, this member broadcasts a
        join intent, which is Serf's message that announces a join.
        """
        if not self._enter(now):
            return
        self._joins = max(self._joins - 1, 0)
        if not self._joins:
            self._history.join_ended()
        if contacted > 0 and not self._core.leaving:
            self._membership.announce()
        self._rotation.join_ended()

    def membership_left(self, now: float) -> None:
        """Report that memberlist's `leave` has completed.

        When `poll` returns `LeaveMembership`, call memberlist's `leave`. Call this method once
        memberlist has finished leaving.
        """
        if self._enter(now):
            self._departure.membership_left()

    def keyring_changed(self, number: int, now: float, *, error: str = "") -> None:
        """Report whether the caller carried out a `ChangeKeyring` request.

        `number` is the number in the request. Leave `error` empty if the keyring was changed and
        saved. Otherwise pass the error message.
        """
        if self._enter(now):
            self._keys.changed(number, error)

    # --- inputs from the application ---------------------------------------------------------

    def fire(self, name: str, payload: bytes, now: float, *, coalesce: bool = True) -> int:
        """Send a user event to all members, including this one, and return its Lamport time.

        Raises:
            PayloadTooLarge: The encoded event exceeds `config.user_event_size_limit`.
            QueueFull: Too many events are in flight; try again after some gossip rounds.
            NotRunning: This member has stopped, or is leaving and no longer accepts events. A
                leaving member accepts events only while it waits for its leave intent to be
                gossiped.
        """
        self._require_running()
        if not self._departure.accepts_events:
            raise NotRunning("this member is leaving and cannot send new events")
        check_text(name, "name")
        check_bytes(payload, "payload")

        def fire() -> int:
            if self._table.active_count > 1 or self._joins:
                self._core.require_window(Kind.EVENT)
            return self._events.fire(name, payload, coalesce=coalesce)

        return self._at(now, fire)

    def query(
        self,
        name: str,
        payload: bytes,
        now: float,
        *,
        nodes: Iterable[str] | None = None,
        tags: Mapping[str, str] = {},
        ack: bool = False,
        relay_factor: int = 0,
        timeout: float | None = None,
        broadcast: bool = True,
    ) -> int:
        """Send a query to the members that match `nodes` and `tags`; return the query's number.

        Outputs: `QueryAcknowledged` for each acknowledgement, `QueryAnswered` for each response,
        and finally `QueryFinished`. Each of these outputs contains the query's number.

        Args:
            name: The query's name. Names that begin with `_serf_` are reserved. The only such query
                that you may send is `_serf_ping`, without a payload. Members do not report
                `_serf_ping` to their application, but they acknowledge it if `ack` is true.
            payload: Application-defined data that is delivered with the query.
            now: The current time.
            nodes: Names of the members to query; None for all members.
            tags: Regular expressions (RE2 syntax, unanchored) by tag name. A member is selected
                only if each of these tags matches its expression. A missing tag is matched as an
                empty string.
            ack: Whether members should acknowledge the query.
            relay_factor: The maximum number of other members, 0 to 255, through which each
                responder sends extra copies of its response, in case the direct response is lost.
            timeout: Seconds for which members can respond. None selects the `default_query_timeout`
                property.
            broadcast: Whether the query is gossiped. If false, the query is sent directly to the
                matching members, which do not forward it. In that case, `ValueError` is raised if
                more than `config.direct_query_max` members match.

        Raises:
            PayloadTooLarge: The encoded query exceeds `config.query_size_limit`.
            QueueFull: `config.open_queries_max` queries await responses, or too many are in flight.
            ValueError: `nodes` or a tag's expression is empty, which would select every member.
        """
        self._require_running()
        check_text(name, "name")
        check_bytes(payload, "payload")
        if name.startswith(INTERNAL_PREFIX) and (name != PING or payload):
            raise ValueError(f"queries named {INTERNAL_PREFIX}* are reserved for Serf")
        nodes = check_filter_arguments(nodes, tags)
        check_timeout(timeout, QUERY_TIMEOUT_MAX)
        filters = encode_filters(nodes, tags)
        check_relay_factor(relay_factor)
        self._require_queries()

        def ask() -> int:
            if broadcast and self._table.active_count > 1:
                self._core.require_window(Kind.QUERY)
            return self._queries.ask(
                name,
                payload,
                filters=filters,
                nodes=nodes,
                ack=bool(ack),
                relay_factor=relay_factor,
                timeout=timeout,
                broadcast=broadcast,
            )

        return self._at(now, ask)

    def respond(self, query: QueryReceived | int, payload: bytes, now: float) -> None:
        """Respond to a received query; each query accepts only one response from this member.

        Args:
            query: The `QueryReceived` event, or its number `event.query`. Prefer the event, because
                this method can then check that this member, and not another member, received the
                query.
            payload: The response.
            now: The current time.

        Raises:
            UnknownQuery: The query is unknown, has expired, or already has a response.
            PayloadTooLarge: The encoded response exceeds `config.query_response_size_limit`.
        """
        self._require_running()
        check_bytes(payload, "payload")
        number = self._incoming.number_of(query) if isinstance(query, QueryReceived) else query
        self._at(now, lambda: self._incoming.respond(number, payload))

    def set_tags(self, tags: Mapping[str, str], now: float) -> None:
        """Replace this member's tags.

        Outputs: `UpdateMeta`, and also `MembersChanged` if the new tags differ from the old tags.
        """
        self._require_staying()
        meta = encode_tags(tags, self.config.protocol_version)
        self._advance(now)
        self._meta = meta
        own = self.own
        self._membership.updated(own.name, own.address, meta, own.versions)
        self._core.emit(UpdateMeta(meta))

    def leave(self, now: float) -> None:
        """Start a graceful leave.

        The member first gossips its leave intent, which is the message that announces the leave.
        The member then finishes gossiping its own queued events and queries. Each of these two
        steps has a timeout.

        Outputs: a `Broadcast` of the leave intent, then `LeaveMembership`, and finally `Left`.
        """
        self._require_staying()
        self._advance(now)
        self._departure.begin()

    def rejoin(self, now: float) -> None:
        """Rejoin the cluster after a `leave`.

        Before the next `poll`, also call memberlist's `rejoin`, and `resume` of any `Snapshot`.
        """
        if self._shut_down:
            raise NotRunning("this member was shut down")
        core = self._core
        if not core.leaving:
            raise ValueError("this member has not left: call `rejoin` only after `leave`")
        self._advance(now)
        self._departure.cancel()
        if self._stopped:
            self._stopped = False
            self._membership.start()
            self._history.restart()
        for entry in self._table:
            # After a leave the snapshot lists no members, so write the members again.
            if is_active(entry) and entry.member.name != core.name:
                core.remember(Alive(entry.member.name, entry.member.address))
        self._membership.rejoin()

    def shutdown(self, now: float) -> None:
        """Stop immediately, without leaving.

        Peers will list this member as failed, unless they have already learned that it is leaving.
        """
        if self._enter(now):
            self._stop()

    def force_leave(self, name: str, now: float, *, prune: bool = False) -> None:
        """Broadcast a leave intent for the failed member `name`, so that it is listed as left.

        If `prune` is true, the intent also requests that members remove `name` from their member
        lists.
        """
        self._require_running()
        if check_name(name) == self._core.name:
            raise ValueError("a member cannot force itself to leave: call `leave`")
        self._at(now, lambda: self._force_leave(name, prune=prune))

    def _force_leave(self, name: str, *, prune: bool) -> None:
        self._core.require_room(Kind.INTENT)
        self._membership.declare_leave(name, prune=prune)

    def install_key(self, key: bytes, now: float, *, relay_factor: int = 0) -> int:
        """Request that all members install a gossip encryption key.

        Return an operation number. The result arrives later, in a `KeysAnswered` output with that
        number.
        """
        check_key(key)
        return self._operate(KeyChange.INSTALL.value, key, relay_factor, now)

    def use_key(self, key: bytes, now: float, *, relay_factor: int = 0) -> int:
        """Make all members encrypt gossip with `key`, which must already be installed.

        Return an operation number. The result arrives later, in a `KeysAnswered` output with that
        number.
        """
        check_key(key)
        return self._operate(KeyChange.USE.value, key, relay_factor, now)

    def remove_key(self, key: bytes, now: float, *, relay_factor: int = 0) -> int:
        """Remove `key`, which must not be the primary key, from all members' gossip keyrings.

        Return the number that identifies the operation's `KeysAnswered` output.
        """
        check_key(key)
        return self._operate(KeyChange.REMOVE.value, key, relay_factor, now)

    def list_keys(self, now: float, *, relay_factor: int = 0) -> int:
        """Query all members for the keys in their gossip keyrings.

        Return an operation number. The result arrives later, in a `KeysAnswered` output with that
        number.
        """
        return self._operate(LIST_KEYS, b"", relay_factor, now)

    def _operate(self, name: str, key: bytes, relay_factor: int, now: float) -> int:
        self._require_running()
        self._require_queries()
        check_relay_factor(relay_factor)
        return self._at(now, lambda: self._manager.ask(name, key, relay_factor=relay_factor))

    def rotate_keys(self, rotation: bytes | Rotation, now: float) -> None:
        """Replace all gossip encryption keys with one key, verifying each stage on every member.

        Outputs: `RotationAdvanced` after each stage. `RotationStopped` reports that the rotation
        ended early. That happens, for example, if a stage fails, or if a member is listed as failed
        when the installation or use of the new key is verified. A member that does not respond to a
        stage's query is asked directly, up to 16 times, before the stage fails.

        During this member's first join, the rotation waits. It stops if the member has not reached
        the cluster that its seeds or its snapshot name.

        Args:
            rotation: The new key. To retry a rotation that ended early, pass its `Rotation`
                instead. A retry runs all stages again, because members may have joined in the
                meantime. Repeating a stage is harmless.
            now: The current time.
        """
        self._require_running()
        self._require_queries()
        checked = check_rotation(rotation)
        self._at(now, lambda: self._rotation.begin(checked))

    def check_invariants(self) -> None:
        """Assert the invariants; for tests and simulations. O(n)."""
        self._core.timers.check_invariants()
        self._core.check_invariants()
        self._table.check_invariants()
        self._events.buffer.check_invariants()
        self._incoming.check_invariants()
        self._queries.check_invariants()
        assert self._core.member_count == len(self._table)
        assert not self._stopped or self.next_timeout() is None

    def dump(self) -> dict[str, Any]:
        """Return the state machine's state as JSON-compatible values, for a bug report. O(n)."""
        core = self._core
        return {
            "name": core.name,
            "now": core.now,
            "leaving": core.leaving,
            "over": self._stopped,
            "next_timeout": self.next_timeout(),
            "timers": len(core.timers),
            "statistics": self.statistics(),
            "event_buffer_size": self._events.buffer.size,
            "event_ltime_min": self._events.buffer.ltime_min,
            "queries_open": self._queries.open_count,
            "queries_pending": self._incoming.pending_count,
            "early_intents": self._membership.early_count,
            "rotation": repr(self._rotation.running),
            "members": self._table.dump(),
            "stats": asdict(core.stats),
        }

    # --- internals ---------------------------------------------------------------------------

    def _advance(self, now: float) -> None:
        """Advance the internal clock to `now`; do nothing if `now` is earlier than the clock."""
        core = self._core
        if type(now) is not float or now > TIME_MAX or not -JUMP_MIN < now - core.now < JUMP_MIN:
            core.now = later_time(core.now, now)
        elif now > core.now:
            core.now = now

    def _enter(self, now: float) -> bool:
        """Advance the clock to `now`; return False if the state machine has stopped."""
        self._advance(now)
        return not self._stopped

    def _at(self, now: float, act: Callable[[], _T]) -> _T:
        """Advance the clock to `now` and call `act`; return the result of `act`.

        If `act` raises `SerfEventsError` or `ValueError`, restore the previous time.
        """
        before = self._core.now
        self._advance(now)
        try:
            return act()
        except (SerfEventsError, ValueError):
            self._core.now = before
            raise

    def _require_running(self) -> None:
        if self._stopped:
            raise NotRunning("this member has left or was shut down")

    def _require_staying(self) -> None:
        if self._stopped or self._core.leaving:
            raise NotRunning("this member has left, or is leaving")

    def _require_queries(self) -> None:
        if self.config.protocol_version < QUERY_VERSION:
            raise UnsupportedVersion("a query", QUERY_VERSION)

    def _stop(self) -> None:
        self._shut_down = True
        self._finish()

    def _finish(self) -> None:
        """Stop all protocol activity; queued outputs can still be polled."""
        self._stopped = True
        self._joins = 0
        self._history.join_ended()
        self._rotation.stop()
        self._queries.stop()
        self._incoming.stop()
        self._events.stop()
        self._membership.stop()
        self._core.remember_clocks()
        self._core.timers.clear()


def _after(ltime: int) -> int:
    """Return the lowest Lamport time of an event or query to accept after a restart.

    `ltime` is the last Lamport time that the snapshot file recorded. The result is `ltime + 1`, or
    0 if the snapshot recorded no time (`ltime` is 0).
    """
    return ltime + 1 if ltime else 0


def _answer_nothing(_: int, __: Query) -> None:
    """Do nothing: a member may acknowledge a `_serf_ping` query, but never responds to it."""
