"""Reports name conflicts, and resolves a conflict over the local name with a vote.

A name conflict occurs when two members announce the same name from different addresses. If the
disputed name is this member's name, this member asks the cluster to vote by sending a query. This
module also responds to such queries from other members. Each member with a different name responds
with the address that it has recorded for the disputed name. This member keeps the name if a
majority of the responses report this member's address. A response from a member that has no record
of the name is not counted.

Deviation: if no member responds, this member keeps its name. In Serf, a member that gets no
responses loses the vote, so a partition can shut down both conflicting members.

Source: serf/serf.go resolveNodeConflict, serf/internal_query.go handleConflict.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from serfevents.core import Core
from serfevents.errors import DecodeError, PayloadTooLarge, QueueFull
from serfevents.incoming_queries import IncomingQueries
from serfevents.member_table import MemberTable
from serfevents.outputs import NameConflictDecided, NameConflictSeen, QueryFinished
from serfevents.queries import INTERNAL_PREFIX, QUERY_VERSION, Collector, Queries
from serfevents.records import Address
from serfevents.wire.codec import (
    conflict_response_of,
    decode_conflict_response,
    encode_conflict_response,
)
from serfevents.wire.messages import Query

CONFLICT: Final = "conflict"


class NameConflicts(Collector):
    """Resolves name conflicts with a vote. `lost` is called if this member loses its name."""

    expects_self = False

    def __init__(
        self,
        core: Core,
        table: MemberTable,
        queries: Queries,
        incoming: IncomingQueries,
        lost: Callable[[], None],
    ) -> None:
        self._core = core
        self._table = table
        self._queries = queries
        self._incoming = incoming
        self._lost = lost
        self._voting = False
        self._votes = self._ours = 0
        incoming.internal[CONFLICT] = self._answer

    def seen(self, name: str, other: Address) -> None:
        """Emit `NameConflictSeen`, and try to start a vote if `name` is this member's own."""
        entry = self._table.get(name)
        if entry is None or entry.member.address == other:
            return
        core = self._core
        position = len(core.outputs)  # the event precedes the outputs of the vote
        began = name == core.name and not self._voting and self._may_vote() and self._vote()
        event = NameConflictSeen(name, entry.member.address, other, voting=began)
        core.outputs.insert(position, event)

    def _may_vote(self) -> bool:
        config = self._core.config
        able = config.name_conflict_vote and config.protocol_version >= QUERY_VERSION
        return able and not self._core.leaving

    def _vote(self) -> bool:
        """Try to start a vote on this member's name; return whether the query was sent."""
        self._voting, self._votes, self._ours = True, 0, 0
        name = self._core.name.encode("utf-8", "surrogateescape")
        try:
            self._queries.ask(INTERNAL_PREFIX + CONFLICT, name, collector=self)
        except (QueueFull, PayloadTooLarge):
            # The query cannot be queued now; the conflict will be reported again.
            self._voting = False
            return False
        return True

    def answered(self, query: int, source: str, payload: bytes) -> None:  # noqa: ARG002
        """Count a response to the name conflict query as a vote."""
        try:
            response = decode_conflict_response(payload)
        except DecodeError as error:
            self._core.reject(source, error.reason, str(error))
            return
        if response.name != self._core.name:
            # A member that has no record of the name does not vote.
            return
        own = self._table.get(self._core.name)
        assert own is not None
        self._votes += 1
        self._ours += response.address == own.member.address

    def finished(self, outcome: QueryFinished) -> None:  # noqa: ARG002
        """Decide the name conflict from the votes, and emit `NameConflictDecided`."""
        self._voting = False
        kept = not self._votes or self._ours >= self._votes // 2 + 1
        self._core.emit(NameConflictDecided(kept, self._votes, self._ours))
        if not kept:
            self._lost()

    def _answer(self, number: int, query: Query) -> None:
        """Respond to a name conflict query with the address that is recorded for the name."""
        name = query.payload.decode("utf-8", "surrogateescape")
        if name == self._core.name:
            return
        entry = self._table.get(name)
        response = None if entry is None else conflict_response_of(entry.member)
        self._incoming.respond_if_possible(number, encode_conflict_response(response))
