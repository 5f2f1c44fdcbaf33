"""Sends this member's queries, and decides when each query has finished.

This module tracks the queries that await responses, and computes the default query timeout. Queries
are keyed by Lamport time and ID, because two queries may have the same Lamport time. A query
finishes at its timeout, or earlier once all remaining expected members have sent the requested
responses and acknowledgements. A member that fails or leaves is no longer expected. If the query
selects no members, or all selected members fail or leave, the query stays open until its timeout.
Incoming queries are handled in incoming_queries.py.

Source: serf/query.go, serf/serf.go Query, handleQueryResponse.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Final

from serfevents.arguments import check_text
from serfevents.core import Core, Source
from serfevents.direct import DirectClock
from serfevents.errors import InvalidExpression, PayloadTooLarge, QueueFull
from serfevents.filters import compile_filters
from serfevents.member_table import MemberTable, is_active
from serfevents.members import Member
from serfevents.outputs import Kind, QueryAcknowledged, QueryAnswered, QueryFinished
from serfevents.records import Address
from serfevents.tags import check_tags
from serfevents.timers import Timer
from serfevents.wire.codec import decode_query_response, encode_query
from serfevents.wire.messages import FLAG_ACK, FLAG_NO_BROADCAST, Query, QueryResponse

#: The first protocol version that has queries.
QUERY_VERSION: Final = 4
#: The name prefix of the internal queries that Serf handles itself.
INTERNAL_PREFIX: Final = "_serf_"
#: The only internal query that an application may send. Members acknowledge this query but do not
#: respond.
PING: Final = INTERNAL_PREFIX + "ping"
#: The number of bits in a query ID. IDs are non-negative, like the results of Go's rand.Int31.
ID_BITS: Final = 31

#: A query accepts responses from at most this many members that were not expected to respond, such
#: as members that joined after the query was sent.
_UNEXPECTED_MAX: Final = 64
#: The number of finished queries that are remembered, to distinguish a late response from an
#: invalid response.
_FINISHED_MAX: Final = 1024

_QUERY: Final = Kind.QUERY


def default_query_timeout(members: int, gossip_interval: float, mult: int) -> float:
    """Return the default time for which a query accepts responses, in seconds.

    Gossip reaches n members in a number of rounds that grows with the logarithm of n.

    Args:
        members: The number of alive or leaving members, including this member; >= 0.
        gossip_interval: Seconds between two gossip rounds.
        mult: The factor by which the timeout is multiplied, normally `Config.query_timeout_mult`.

    Source: serf/query.go DefaultQueryTimeout.

    >>> default_query_timeout(9, 0.2, 16), default_query_timeout(10, 0.2, 16)
    (3.2, 6.4)
    """
    return gossip_interval * mult * math.ceil(math.log10(members + 1))


class Collector:
    """Base class for the callbacks that receive one query's acknowledgements and responses.

    Attributes:
        expects_self: Whether the member that sends the query also waits for its own response.
    """

    expects_self = True

    def acknowledged(self, query: int, source: str) -> None:
        """Called when a member acknowledged the query."""

    def answered(self, query: int, source: str, payload: bytes) -> None:
        """Handle the response `payload` that the member `source` sent for the query `query`."""

    def finished(self, outcome: QueryFinished) -> None:
        """Handle the end of the query; `outcome` summarises the query."""


class _Open:
    """A query that this member sent and that is still waiting for responses."""

    __slots__ = (
        "acks",
        "broadcast",
        "collector",
        "expected",
        "missing",
        "number",
        "query",
        "responses",
        "room",
        "timer",
    )

    def __init__(self, number: int, query: Query, collector: Collector) -> None:
        self.number = number
        self.query = query
        self.collector = collector
        # The number of the broadcast; 0 for a query that is sent directly.
        self.broadcast = 0
        self.expected: dict[str, None] = {}
        self.acks: dict[str, None] = {}
        self.responses: dict[str, None] = {}
        # The number of outstanding acks and responses from expected members.
        self.missing = 0
        # How many more unexpected members may respond.
        self.room = _UNEXPECTED_MAX
        self.timer: Timer | None = None

    @property
    def wants_ack(self) -> bool:
        """Whether members should acknowledge the query."""
        return bool(self.query.flags & FLAG_ACK)

    @property
    def wants_response(self) -> bool:
        """Whether members should send a response, and not only an acknowledgement."""
        return self.query.name != PING

    def expect(self, names: list[str]) -> None:
        """Set the names of the members from which this query expects acks or responses."""
        self.expected = dict.fromkeys(names)
        self.missing = len(names) * (self.wants_ack + self.wants_response)

    def stop_expecting(self, name: str) -> None:
        """Stop waiting for a member that has failed or left."""
        del self.expected[name]
        self.missing -= self.wants_ack and name not in self.acks
        self.missing -= self.wants_response and name not in self.responses


class Queries:
    """Sends this member's queries, and collects the responses."""

    __slots__ = ("_address", "_core", "_direct", "_finished", "_open", "_process", "_table")

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        address: Address,
        take: Callable[[Query], None],
        announce: Callable[[int], None],
    ) -> None:
        self._core = core
        self._table = table
        self._address = address
        # Processes a local query in the same way as a received query.
        self._process = take
        self._direct = DirectClock(core, announce)
        self._open: dict[tuple[int, int], _Open] = {}
        self._finished: deque[tuple[int, int]] = deque(maxlen=_FINISHED_MAX)

    @property
    def open_count(self) -> int:
        """The number of queries that await responses."""
        return len(self._open)

    @property
    def default_timeout(self) -> float:
        """The time in seconds for which a query accepts responses if no timeout is given."""
        config = self._core.config
        members = self._table.active_count
        return default_query_timeout(members, config.gossip_interval, config.query_timeout_mult)

    def ask(
        self,
        name: str,
        payload: bytes,
        *,
        filters: tuple[bytes, ...] = (),
        nodes: Sequence[str] = (),
        ack: bool = False,
        relay_factor: int = 0,
        timeout: float | None = None,
        broadcast: bool = True,
        collector: Collector | None = None,
        to: dict[str, Address] | None = None,
    ) -> int:
        """Query all members that match the filters; return a number that identifies the query.

        `nodes` repeats the names in the filters, so that only those members are examined. A direct
        query can name its recipients in `to` instead, so that it needs no filter. The exceptions
        are those of `SerfEvents.query`.
        """
        core = self._core
        config = core.config
        query = Query(
            core.query_clock.time,
            2**ID_BITS - 1,
            self._address,
            core.name,
            filters,
            FLAG_ACK * ack | FLAG_NO_BROADCAST * (not broadcast),
            relay_factor,
            self.default_timeout if timeout is None else timeout,
            name,
            payload,
        )
        size = len(encode_query(query))
        if size > config.query_size_limit:
            raise PayloadTooLarge("query", size, config.query_size_limit)
        if len(self._open) >= config.open_queries_max:
            raise QueueFull("open queries", config.open_queries_max)
        selected = self._selected(filters, nodes) if to is None else to
        if broadcast:
            core.require_room(_QUERY)
        elif len(selected) > config.direct_query_max:
            raise ValueError(
                f"a direct query cannot address {len(selected)} members, because "
                f"direct_query_max is {config.direct_query_max}: broadcast the query instead"
            )
        query.id = core.rng.getrandbits(ID_BITS)
        while (query.ltime, query.id) in self._open:  # Direct queries share a Lamport time.
            query.id = core.rng.getrandbits(ID_BITS)
        if broadcast:
            core.query_clock.increment()
        else:
            self._direct.used()
        number = self._send(query, selected, broadcast, collector or _Reporter(core))
        if to is None or core.name in to:
            self._process(query)
        return number

    def _send(
        self, query: Query, selected: dict[str, Address], broadcast: bool, collector: Collector
    ) -> int:
        core = self._core
        opened = _Open(core.next_number(), query, collector)
        opened.expect([n for n in selected if collector.expects_self or n != core.name])
        self._open[query.ltime, query.id] = opened
        opened.timer = core.timers.arm(core.now + query.timeout, self._expire, opened)
        message = encode_query(query)
        if broadcast:
            opened.broadcast = core.originate(_QUERY, message, query.ltime)
        else:
            for name, address in selected.items():
                if name != core.name:
                    core.reply(address, name, message)
        return opened.number

    def _selected(self, filters: tuple[bytes, ...], nodes: Sequence[str]) -> dict[str, Address]:
        """Return the addresses, by name, of the alive or leaving members that match `filters`.

        Complexity: O(nodes), or O(members) without `nodes`.
        """
        matches, table = compile_filters(filters), self._table
        named = [entry for entry in map(table.get, nodes) if entry is not None and is_active(entry)]

        def is_selected(member: Member) -> bool:
            try:
                return matches(member.name, member.tags)
            except InvalidExpression:
                # The search is too costly for that member's tags, so that member will also reject
                # the query.
                return False

        return {
            entry.member.name: entry.member.address
            for entry in (named if nodes else table.active)
            if is_selected(entry.member)
        }

    # --- responses ---------------------------------------------------------------------------

    def receive(self, payload: bytes, source: Source) -> bool:
        """Process an encoded query response or acknowledgement; return whether it was accepted."""
        return self.take(decode_query_response(payload), source)

    def take(self, response: QueryResponse, source: Source) -> bool:
        """Process a decoded query response or acknowledgement; return whether it was accepted."""
        core = self._core
        key = response.ltime, response.id
        opened = self._open.get(key)
        if opened is None:
            if key in self._finished:
                core.stats.query_late += 1
            else:
                core.reject(
                    source, "unknown-query", f"{response.source!r} responded to an unknown query"
                )
            return False
        if response.flags & FLAG_ACK:
            return self._process_ack(opened, response.source, source)
        return self._process_response(opened, response, source)

    def _process_ack(self, opened: _Open, name: str, source: Source) -> bool:
        stats = self._core.stats
        if not opened.wants_ack:
            self._core.reject(
                source, "unwanted-ack", f"{name!r} acknowledged a query that did not request acks"
            )
            return False
        if name in opened.acks:
            stats.query_duplicate_acks += 1
            return False
        if not self._has_room(opened, name, source):
            return False
        stats.query_acks += 1
        opened.acks[name] = None
        opened.missing -= name in opened.expected
        opened.collector.acknowledged(opened.number, name)
        self._finish_if_complete(opened)
        return True

    def _process_response(self, opened: _Open, response: QueryResponse, source: Source) -> bool:
        stats = self._core.stats
        name = response.source
        if name in opened.responses:
            stats.query_duplicate_responses += 1
            return False
        if not self._has_room(opened, name, source):
            return False
        stats.query_responses += 1
        opened.responses[name] = None
        opened.missing -= opened.wants_response and name in opened.expected
        opened.collector.answered(opened.number, name, response.payload)
        self._finish_if_complete(opened)
        return True

    def _has_room(self, opened: _Open, name: str, source: Source) -> bool:
        """Return whether to accept a response from the member `name`."""
        if name in opened.expected or name in opened.acks or name in opened.responses:
            return True
        if not opened.room:
            self._core.reject(
                source,
                "too-many-answers",
                f"dropped a response or ack from {name!r}: too many unexpected members have "
                "responded to the query",
            )
            return False
        opened.room -= 1
        return True

    def member_gone(self, name: str) -> None:
        """Stop waiting for a failed or departed member in all unfinished queries.

        Complexity: O(unfinished queries).
        """
        for opened in list(self._open.values()):
            if name in opened.expected:
                opened.stop_expecting(name)
                self._finish_if_complete(opened)

    def _finish_if_complete(self, opened: _Open) -> None:
        # A query that expects no members stays open until its timeout, because a member that is not
        # known yet may still respond.
        if not opened.missing and opened.expected:
            self._finish(opened)

    def _expire(self, opened: _Open) -> None:
        self._finish(opened)

    def _finish(self, opened: _Open) -> None:
        key = opened.query.ltime, opened.query.id
        if self._open.pop(key, None) is None:
            # Another timer in the same `handle_timeout` call has already stopped the state machine
            # and finished all queries.
            return
        self._core.timers.cancel(opened.timer)
        self._finished.append(key)
        if queued := self._core.queued[_QUERY].get(opened.broadcast):
            queued.is_finished = True
        opened.collector.finished(
            QueryFinished(
                opened.number,
                len(opened.expected),
                len(opened.acks),
                len(opened.responses),
                complete=bool(opened.expected) and not opened.missing,
            )
        )

    def stop(self) -> None:
        """Finish all open queries immediately; later responses are not reported."""
        self._direct.stop()
        for opened in list(self._open.values()):
            self._finish(opened)

    def check_invariants(self) -> None:
        """Assert the invariants; for tests."""
        for opened in self._open.values():
            missing = opened.wants_ack * sum(n not in opened.acks for n in opened.expected)
            missing += opened.wants_response * sum(
                n not in opened.responses for n in opened.expected
            )
            assert opened.missing == missing, (opened.missing, missing)


class _Reporter(Collector):
    """Emits a query's acknowledgements, responses and outcome as events for the application."""

    def __init__(self, core: Core) -> None:
        self._core = core

    def acknowledged(self, query: int, source: str) -> None:
        self._core.emit(QueryAcknowledged(query, source))

    def answered(self, query: int, source: str, payload: bytes) -> None:
        self._core.emit(QueryAnswered(query, source, payload))

    def finished(self, outcome: QueryFinished) -> None:
        self._core.emit(outcome)


def check_filter_arguments(nodes: Iterable[str] | None, tags: Mapping[str, str]) -> tuple[str, ...]:
    """Validate a query's filters; return the names in `nodes`, if there are any."""
    check_tags(tags)
    if empty := [tag for tag, expression in tags.items() if not expression]:
        raise ValueError(
            f"the empty expression for tag {empty[0]!r} matches every member: omit the tag to "
            "query all members, or use '^$' to match an empty or missing tag"
        )
    if nodes is None:
        return ()
    if isinstance(nodes, str) or not isinstance(nodes, Iterable):
        raise TypeError(f"nodes must be a list of names, not {nodes!r}")
    names = tuple(check_text(name, "each element of nodes") for name in nodes)
    if not names:
        raise ValueError("nodes is empty: pass at least one name, or None to query every member")
    return names
