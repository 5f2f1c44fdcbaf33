"""Incoming queries: duplicate detection, acknowledgements, responses and response relaying.

This module keeps a buffer for detecting duplicate queries. It also stores the queries that await
the application's response.

A response is sent directly to the query's originator. If the query has a relay factor, copies are
also relayed through other members. No copies are sent if the originator is not a known member, or
if the relay factor is at least the number of known members. This member relays another member's
response only if the destination is a known member.

Source: serf/serf.go handleQuery, serf/event.go Query.Respond, serf/query.go relayResponse.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from attrs import evolve

from serfevents.core import Core, Source
from serfevents.direct import DirectBuffer
from serfevents.errors import DecodeError, InvalidExpression, PayloadTooLarge, UnknownQuery
from serfevents.filters import compile_filters
from serfevents.member_table import Entry, MemberTable
from serfevents.members import NAME_SIZE_MAX
from serfevents.outputs import Kind, QueryReceived
from serfevents.queries import INTERNAL_PREFIX, PING, Queries
from serfevents.records import Address
from serfevents.stats import count_name
from serfevents.status import ALIVE
from serfevents.wire.codec import (
    decode_query,
    decode_query_response,
    decode_relay,
    encode_query,
    encode_query_response,
    encode_relay,
)
from serfevents.wire.messages import (
    FLAG_ACK,
    FLAG_NO_BROADCAST,
    MessageType,
    Query,
    QueryResponse,
    Relay,
)

_QUERY: Final = Kind.QUERY
_QUERY_RESPONSE: Final = bytes([MessageType.QUERY_RESPONSE])

#: The lowest memberlist protocol version that a member must support to relay responses.
RELAY_PROTOCOL: Final = 5

#: Maximum size of a relayed response, unless the local `query_response_size_limit` is larger. The
#: responding member may be configured for larger responses than this member is.
RELAYED_SIZE_MAX: Final = 2048

NEW: Final = "new"
DUPLICATE: Final = "duplicate"
TOO_OLD: Final = "query-too-old"
FULL: Final = "query-buffer-full"


class QueryBuffer:
    """Detects duplicate queries by storing the IDs of recent queries, grouped by Lamport time.

    Attributes:
        ltime_min: The lowest Lamport time that is accepted; `add` returns `TOO_OLD` for earlier
            queries. The value never decreases.
        count: The number of query IDs in the buffer.
    """

    __slots__ = ("_ids_max", "_slots", "_times", "count", "ltime_min")

    def __init__(self, times: int, ids_max: int, ltime_min: int) -> None:
        self._times = times
        self._ids_max = ids_max
        self._slots: dict[int, tuple[int, dict[int, None]]] = {}
        self.count = 0
        self.ltime_min = ltime_min

    def add(self, ltime: int, id: int, time: int) -> str:  # noqa: A002 -- the protocol's word
        """Record a query; return `NEW`, `DUPLICATE`, `TOO_OLD` or `FULL`.

        `time` is the local query clock, which the caller must already have advanced past `ltime`.
        """
        if ltime < self.ltime_min or ltime < time - self._times:
            return TOO_OLD
        index = ltime % self._times
        slot = self._slots.get(index)
        if slot is not None and slot[0] == ltime:
            if id in slot[1]:
                return DUPLICATE
        else:
            if slot is not None:
                self.count -= len(slot[1])
            slot = self._slots[index] = ltime, {}
        if self.count >= self._ids_max and not self._make_room(ltime):
            return FULL
        slot[1][id] = None
        self.count += 1
        return NEW

    def _make_room(self, ltime: int) -> bool:
        """Evict the oldest query IDs; return whether the buffer has room for one more ID."""
        goal = self._ids_max - self._ids_max // 8 - 1
        older = sorted((at, index) for index, (at, _) in self._slots.items() if at < ltime)
        for time, index in older:
            if self.count <= goal:
                break
            self.count -= len(self._slots.pop(index)[1])
            self.ltime_min = time + 1
        return self.count < self._ids_max

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        assert self.count == sum(len(ids) for _, ids in self._slots.values()) <= self._ids_max


class _Pending:
    """A received query, kept so that this member can respond to it later."""

    __slots__ = ("deadline", "query")

    def __init__(self, query: Query, deadline: float) -> None:
        # The originator controls a query's size and timeout, so only the fields that a response
        # needs are kept.
        self.query = evolve(query, filters=(), name="", payload=b"")
        self.deadline = deadline


class IncomingQueries:
    """Processes incoming queries, and sends the responses.

    Attributes:
        buffer: The IDs of recent broadcast queries, for duplicate detection.
        internal: The handlers of Serf's internal queries, by query name without the `_serf_`
            prefix. Each handler is called as `handler(number, query)`, where `number` is the local
            number that this member assigned to the query.
    """

    __slots__ = (
        "_answered",
        "_core",
        "_pending",
        "_restarted_at",
        "_table",
        "buffer",
        "direct",
        "internal",
        "queries",
    )

    def __init__(self, core: Core, table: MemberTable, ltime_min: int) -> None:
        config = core.config
        self._core = core
        self._table = table
        self.buffer = QueryBuffer(config.query_buffer, config.query_ids_max, ltime_min)
        self.direct = DirectBuffer(config.query_ids_max)
        self._restarted_at = ltime_min
        self.queries: Queries | None = None
        self.internal: dict[str, Callable[[int, Query], None]] = {}
        # In order of arrival.
        self._pending: OrderedDict[int, _Pending] = OrderedDict()
        # The numbers in `_pending` that have a response.
        self._answered: OrderedDict[int, None] = OrderedDict()

    @property
    def pending_count(self) -> int:
        """The number of received queries that are still stored, even if answered or expired."""
        return len(self._pending)

    def receive(self, payload: bytes, source: Source) -> bool:
        """Process a received query; return False if the query is a duplicate or is dropped.

        Raises:
            DecodeError: `payload` is malformed.
        """
        query = decode_query(payload)
        if len(query.source) > NAME_SIZE_MAX:
            raise DecodeError(
                "bad-name",
                f"the name of the query's sender is too long ({len(query.source)} characters)",
            )
        address = self._reachable(query.source, query.address)
        if address != query.address:  # Copy the query, because `decode_query` caches its results.
            query = evolve(query, address=address)
        core = self._core
        is_direct = bool(query.flags & FLAG_NO_BROADCAST)
        # A direct query does not use up its Lamport time; see direct.py.
        if not core.witness(core.query_clock, query.ltime - is_direct, source):
            return False
        outcome = self._add_direct(query) if is_direct else self._add_broadcast(query)
        if outcome is DUPLICATE:
            core.stats.duplicates += 1
            return False
        if outcome is not NEW:
            core.reject(
                source, outcome, f"dropped the query {query.name} with Lamport time {query.ltime}"
            )
            return False
        if not is_direct:
            core.pass_on(_QUERY, payload, ltime=query.ltime)
        self._process(query, source)
        return True

    def take_own(self, query: Query) -> None:
        """Handle a query that this member sent, as if this member had received the query.

        A broadcast query is also recorded, because gossip returns it to this member.
        """
        if not query.flags & FLAG_NO_BROADCAST:
            self._add_broadcast(query)
        self._process(query, None)

    def announce(self, ltime: int) -> None:
        """Gossip a query that has no effect except to advance every member's clock past `ltime`."""
        self.receive(encode_query(Query(ltime, 0, None, "", (), 0, 0, 0.0, PING, b"")), None)

    def _add_broadcast(self, query: Query) -> str:
        core = self._core
        if query.ltime > core.gossiped_query_ltime:
            core.gossiped_query_ltime = query.ltime
            core.clock_moved()
        return self.buffer.add(query.ltime, query.id, core.query_clock.time)

    def _add_direct(self, query: Query) -> str:
        if query in self.direct:
            return DUPLICATE
        if query.ltime < self._restarted_at or self.direct.is_too_old(query):
            return TOO_OLD
        self.direct.add(query, self._core.now)
        return NEW

    def _process(self, query: Query, source: Source) -> None:
        """Handle a query if its filters select this member."""
        core = self._core
        count_name(core.stats.query_names, query.name, core.config.counted_names_max)
        core.stats.queries += 1
        try:
            selected = compile_filters(query.filters)(core.name, self._own().member.tags)
        except (DecodeError, InvalidExpression) as error:
            core.reject(source, "bad-filter", str(error))
            return
        if not selected:
            return
        if query.flags & FLAG_ACK:
            self._send(query, self._encode(query, FLAG_ACK, b""))
        number = core.next_number()
        deadline = core.now + query.timeout
        if not query.name.startswith(INTERNAL_PREFIX):
            self._await(number, query, deadline)
            core.emit(
                QueryReceived(
                    number,
                    query.ltime,
                    query.id,
                    query.name,
                    query.payload,
                    query.source,
                    deadline,
                )
            )
            return
        answer = self.internal.get(query.name.removeprefix(INTERNAL_PREFIX))
        if answer is None:
            core.reject(source, "unknown-internal-query", query.name)
            return
        self._await(number, query, deadline)
        answer(number, query)

    def _await(self, number: int, query: Query, deadline: float) -> None:
        """Store an incoming query, so that this member can respond to it later."""
        pending, now = self._pending, self._core.now
        # The first queries are the oldest, and their deadlines have usually passed.
        while pending and next(iter(pending.values())).deadline < now:
            self._evict(next(iter(pending)))
        if len(pending) == self._core.config.pending_queries_max:
            self._evict(next(iter(self._answered or pending)))
        pending[number] = _Pending(query, deadline)

    def _evict(self, number: int) -> None:
        del self._pending[number]
        self._answered.pop(number, None)

    def number_of(self, query: QueryReceived) -> int:
        """Return the local number of `query`, a `QueryReceived` event that this member emitted.

        Raises:
            UnknownQuery: The event's number (`query.query`) belongs to a different query on this
                member, which shows that another member emitted the event.
        """
        pending = self._pending.get(query.query)
        if pending is not None and (pending.query.ltime, pending.query.id) != (
            query.ltime,
            query.id,
        ):
            raise UnknownQuery(query.query, "received by another member")
        return query.query

    def respond(self, number: int, payload: bytes) -> None:
        """Send `payload` as the response to a received query.

        Raises:
            UnknownQuery: The query is unknown, already has a response, or has expired.
            PayloadTooLarge: The encoded response exceeds `query_response_size_limit`.
        """
        pending = self._pending.get(number)
        if pending is None:
            raise UnknownQuery(number, "unknown")
        if number in self._answered:
            raise UnknownQuery(number, "answered")
        if self._core.now > pending.deadline:
            raise UnknownQuery(number, "expired")
        message = self._encode(pending.query, 0, payload)
        limit = self._core.config.query_response_size_limit
        if len(message) > limit:
            raise PayloadTooLarge("response", len(message), limit)
        self._answered[number] = None
        self._send(pending.query, message)

    def respond_if_possible(self, number: int, payload: bytes) -> None:
        """Respond to one of Serf's internal queries, such as a key or name conflict query.

        If the query has expired or the response is too large, count the failure instead of raising.
        """
        try:
            self.respond(number, payload)
        except UnknownQuery:
            self._core.stats.reject("answer-too-late")
        except PayloadTooLarge:
            self._core.stats.reject("answer-too-large")

    def size_of(self, query: Query, payload: bytes) -> int:
        """Return the size in bytes of `payload` when it is encoded as a response to `query`."""
        return len(self._encode(query, 0, payload))

    def _encode(self, query: Query, flags: int, payload: bytes) -> bytes:
        response = QueryResponse(query.ltime, query.id, self._core.name, flags, payload)
        return encode_query_response(response)

    def _send(self, query: Query, message: bytes) -> None:
        """Send a response to the query's originator, directly and through any relaying members."""
        core = self._core
        if query.source == core.name:
            self._deliver(message, None)
            return
        if query.address is None:
            core.reject(
                None,
                "bad-address",
                f"cannot respond to a query from {query.source!r}: the query has no usable address",
            )
            return
        core.reply(query.address, query.source, message)
        # Relay only if there are enough members, and only to an originator that is a member.
        # Otherwise one query with a forged address could cause up to 255 responses to that address.
        asker = self._find(query.source, query.address)
        if asker is not None and 0 < query.relay_factor < len(self._table):
            wrapped = encode_relay(Relay(query.address, query.source, message))
            for helper in self._helpers(query):
                core.reply(helper.member.address, helper.member.name, wrapped)

    def _helpers(self, query: Query) -> list[Entry]:
        """Choose up to `query.relay_factor` random alive members to relay a response.

        Deviation from Serf: the query's originator is chosen only if no other member can relay.
        Serf may choose the originator like any other member, and the relayed copy then takes the
        same path as the direct response.
        """
        own, asker = self._core.name, query.source

        def is_helper(entry: Entry) -> bool:
            member = entry.member
            able = member.status is ALIVE and member.versions[1:2] >= bytes([RELAY_PROTOCOL])
            return able and member.name not in (own, asker)

        helpers = self._table.sample(query.relay_factor, self._core.rng, is_helper)
        if helpers:
            return helpers
        entry = self._table.get(asker)
        return [entry] if entry is not None and entry.status is ALIVE else []

    # --- responses of other members ----------------------------------------------------------

    def relay(self, payload: bytes, source: Source) -> bool:
        """Forward another member's query response to the member that sent the query.

        Raises:
            DecodeError: `payload` is malformed, contains no query response, is too large, or has a
                destination that is not a known member.
        """
        core = self._core
        relay = decode_relay(payload)
        message = relay.message
        if message[:1] != _QUERY_RESPONSE:
            raise DecodeError("relay-bad-message", "the message to relay is not a query response")
        limit = max(core.config.query_response_size_limit, RELAYED_SIZE_MAX)
        if len(message) > limit:
            raise DecodeError(
                "too-large", f"the response to relay has {len(message)} bytes; the limit is {limit}"
            )
        address = self._reachable(relay.name, relay.address)
        if address is None:
            raise DecodeError("bad-address", "the relayed response has no destination address")
        entry = self._find(relay.name, address)
        if entry is None:
            raise DecodeError(
                "relay-unknown-destination",
                f"the relay destination {relay.name!r} at {relay.address} is not a known member",
            )
        if entry.member.name == core.name:
            return self._deliver(message, source)
        # Validate the response first, because the next member would attribute a malformed response
        # to this member.
        decode_query_response(message)
        core.stats.relayed += 1
        core.reply(entry.member.address, entry.member.name, message)
        return True

    def _deliver(self, message: bytes, source: Source) -> bool:
        assert self.queries is not None
        return self.queries.receive(message, source)

    def _reachable(self, name: str, address: Address | None) -> Address | None:
        """Return `address`, or `(name, 0)` if the transport addresses members by name."""
        if self._own().member.address[1]:
            return address
        return (name, 0) if name else None

    def _find(self, name: str, address: Address) -> Entry | None:
        """Return the member table's entry for the member at `address`, or None if none is found.

        If `name` is not empty, the member must also have that name.
        """
        entry = self._table.get(name) if name else self._table.at(address)
        return entry if entry is not None and entry.member.address == address else None

    def _own(self) -> Entry:
        entry = self._table.get(self._core.name)
        assert entry is not None
        return entry

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        self.buffer.check_invariants()
        self.direct.check_invariants()
        assert self._answered.keys() <= self._pending.keys()
        assert len(self._pending) <= self._core.config.pending_queries_max

    def stop(self) -> None:
        """Discard all received queries, so that this member can no longer respond to them."""
        self._pending.clear()
        self._answered.clear()
