"""Serf's internal queries that list, install, use and remove gossip encryption keys.

This module sends these key queries to all members, and responds to received key queries. The
keyring itself is managed by the driver, which is the code that calls `SerfEvents`. If encryption is
enabled, a valid install, use or remove query produces a `ChangeKeyring` output. The response is
sent after the driver has handled that output and called `keyring_changed`.

Deviation: Serf applies key changes in the order of their arrival. A delayed query of one rotation
could then undo a step of the next, and lock the member out. Here such a query is refused.

Source: serf/keymanager.go, serf/internal_query.go.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Final

from serfevents.core import Core
from serfevents.errors import DecodeError, QueueFull
from serfevents.incoming_queries import IncomingQueries
from serfevents.keytext import encode_key
from serfevents.member_table import MemberTable
from serfevents.outputs import ChangeKeyring, KeyChange, KeysAnswered, QueryFinished
from serfevents.queries import INTERNAL_PREFIX, Collector, Queries
from serfevents.records import Address
from serfevents.stats import count_name
from serfevents.status import FAILED, LEFT
from serfevents.timers import Timer
from serfevents.wire.codec import (
    decode_key_request,
    decode_key_response,
    encode_key_request,
    encode_key_response,
)
from serfevents.wire.messages import KeyRequest, KeyResponse, Query

#: The name of the internal query that lists the gossip encryption keys. The names of the queries
#: that change a keyring are the values of `KeyChange`.
LIST_KEYS: Final = "list-keys"

#: Minimum size in bytes of one encoded encryption key in a `list-keys` response. Source:
#: serf/internal_query.go minEncodedKeyLength.
ENCODED_KEY_SIZE_MIN: Final = 25

#: The maximum number of distinct encryption keys that are counted in the responses to one
#: `list-keys` query. Only a few keys are in use, but a faulty member may report thousands.
KEYS_MAX: Final = 1024

#: A rotation asks each silent member directly up to this many times. If a third of all responses
#: are lost, one member in 40 million stays silent for so long.
RETRIES: Final = 16
#: The gossip intervals between the last direct query of one retry and the first of the next.
_RETRY_INTERVALS: Final = 5
#: The most members that are asked directly in one gossip interval. Their responses fit in a
#: socket's default buffer, which holds about 200 packets on Linux.
BATCH_MAX: Final = 64

#: The number of distinct key changes whose Lamport times a member remembers. A rotation has three.
CHANGES_REMEMBERED: Final = 64

SUPERSEDED: Final = "The change would undo one with a later Lamport time"
NO_KEYRING: Final = "No keyring to modify (encryption not enabled)"
EMPTY_KEYRING: Final = "Keyring is empty (encryption not enabled)"


class Keys:
    """Responds to the internal queries that list or change this member's gossip keyring.

    `supply` returns the encryption keys, primary key first. It is None if encryption is disabled.
    """

    __slots__ = ("_changes", "_core", "_incoming", "_ltimes", "_supply")

    def __init__(
        self, core: Core, incoming: IncomingQueries, supply: Callable[[], Sequence[bytes]] | None
    ) -> None:
        self._core = core
        self._incoming = incoming
        self._supply = supply
        # Maps the number of each pending `ChangeKeyring` to the number of the query that requested
        # the change, oldest first.
        self._changes: OrderedDict[int, int] = OrderedDict()
        # The latest Lamport time of each recent change, oldest first. A digest stands for the key,
        # which should not outlive its removal.
        self._ltimes: dict[tuple[KeyChange, bytes], int] = {}
        incoming.internal[LIST_KEYS] = self._list
        for change in KeyChange:
            incoming.internal[change.value] = self._change

    @property
    def is_encrypted(self) -> bool:
        """Whether the keyring exists and contains a key."""
        return bool(self._keyring())

    def _keyring(self) -> Sequence[bytes]:
        return () if self._supply is None else self._supply()

    def _change(self, number: int, query: Query) -> None:
        core = self._core
        try:
            key = decode_key_request(query.payload).key
        except DecodeError as error:
            self._respond(number, KeyResponse(result=False, message=str(error)))
            return
        if not self._keyring():
            self._respond(number, KeyResponse(result=False, message=NO_KEYRING))
            return
        change = KeyChange(query.name.removeprefix(INTERNAL_PREFIX))
        if not self._admit(change, sha256(key).digest(), query.ltime):
            self._respond(number, KeyResponse(result=False, message=SUPERSEDED))
            return
        asked = core.next_number()
        self._changes[asked] = number
        if len(self._changes) > core.config.pending_queries_max:
            self._changes.popitem(last=False)
        core.emit(ChangeKeyring(asked, change, key))

    def _admit(self, change: KeyChange, digest: bytes, ltime: int) -> bool:
        """Record a change and return True, unless it would undo one with a later Lamport time."""
        ltimes = self._ltimes
        for (other, other_digest), other_ltime in ltimes.items():
            if other_digest == digest:
                conflicts = (change is KeyChange.REMOVE) != (other is KeyChange.REMOVE)
            else:
                conflicts = change is other is KeyChange.USE
            if conflicts and other_ltime > ltime:
                return False
        ltimes[change, digest] = max(ltime, ltimes.pop((change, digest), 0))
        if len(ltimes) > CHANGES_REMEMBERED:
            del ltimes[next(iter(ltimes))]
        return True

    def changed(self, number: int, error: str) -> None:
        """Send the result of a keyring change to the member that requested the change.

        `number` identifies the change, and is taken from the `ChangeKeyring` output. `error` is
        empty if the change succeeded.
        """
        query = self._changes.pop(number, None)
        if query is not None:
            self._respond(query, KeyResponse(result=not error, message=error))

    def _list(self, number: int, query: Query) -> None:
        keys = self._keyring()
        if not keys:
            self._respond(number, KeyResponse(result=False, message=EMPTY_KEYRING))
            return
        texts = tuple(encode_key(key) for key in keys)
        self._respond(number, self._trim(query, texts))

    def _trim(self, query: Query, keys: tuple[str, ...]) -> KeyResponse:
        """Return a `list-keys` response with as many keys as fit in `query_response_size_limit`."""
        limit = self._core.config.query_response_size_limit
        response = KeyResponse(result=True, keys=keys, primary_key=keys[0])
        count = min(limit // ENCODED_KEY_SIZE_MIN + 1, len(keys))
        while count and self._incoming.size_of(query, encode_key_response(response)) > limit:
            count -= 1
            remark = f"truncated key list response, showing first {count} of {len(keys)} keys"
            response = KeyResponse(
                result=True, message=remark, keys=keys[:count], primary_key=keys[0]
            )
        return response

    def _respond(self, number: int, response: KeyResponse) -> None:
        self._incoming.respond_if_possible(number, encode_key_response(response))


class KeyManager:
    """Sends the internal queries that list or change the gossip keyrings of all members."""

    __slots__ = ("_core", "_queries", "_table")

    def __init__(self, core: Core, table: MemberTable, queries: Queries) -> None:
        self._core = core
        self._table = table
        self._queries = queries

    def ask(self, name: str, key: bytes, *, relay_factor: int) -> int:
        """Send the keyring query `name`, such as `install-key`, to all members."""
        operation = _Operation(self._core, name, self._table.active_count)
        payload = encode_key_request(KeyRequest(key))
        return self._queries.ask(
            INTERNAL_PREFIX + name, payload, relay_factor=relay_factor, collector=operation
        )

    def ask_all(
        self, name: str, key: bytes, then: Callable[[KeysAnswered, Container[str]], None]
    ) -> None:
        """Like `ask`, but retry with the silent members; pass the result and responders to `then`.

        Raises:
            PayloadTooLarge, QueueFull: As in `Queries.ask`.
        """
        ask = partial(
            self._queries.ask, INTERNAL_PREFIX + name, encode_key_request(KeyRequest(key))
        )
        ask(collector=_RetriedOperation(self._core, name, self._table, ask, then))


class _Operation(Collector):
    """Combines the members' responses to one keyring query into a `KeysAnswered` result."""

    def __init__(self, core: Core, name: str, members: int) -> None:
        self._core = core
        self._name = name
        self._members = members
        self._responders: set[str] = set()
        self._errors = 0
        self._messages: dict[str, str] = {}
        self._keys: dict[str, int] = {}
        self._primary_keys: dict[str, int] = {}

    def answered(self, query: int, source: str, payload: bytes) -> None:  # noqa: ARG002
        self._responders.add(source)
        try:
            response = decode_key_response(payload)
        except DecodeError as error:
            self._errors += 1
            self._messages[source] = f"Invalid key query response: {error}"
            return
        self._errors += not response.result
        if response.message or not response.result:
            self._messages[source] = response.message
        for key in dict.fromkeys(response.keys):
            count_name(self._keys, key, KEYS_MAX)
        if primary := response.primary_key:
            count_name(self._primary_keys, primary, KEYS_MAX)

    def finished(self, outcome: QueryFinished) -> None:
        self._core.emit(self._result(outcome.query))

    def _result(self, number: int) -> KeysAnswered:
        return KeysAnswered(
            number,
            self._name,
            self._members,
            len(self._responders),
            self._errors,
            tuple(self._messages.items()),
            tuple(self._keys.items()),
            tuple(self._primary_keys.items()),
        )


class _RetriedOperation(_Operation):
    """A broadcast query, followed by direct queries to the members that have not responded.

    Among thousands of members, some response is nearly always lost, and a second broadcast would
    lose others. A retry is a new query, because a member ignores a copy of the old one. Each stays
    open for the default timeout, so a slow member's response counts although it was asked again.

    A large cluster's members also change all the time, so those that join meanwhile are asked too,
    and those that leave are not waited for. The operation succeeds at a moment when every alive or
    leaving member has responded. It fails when a member has reported an error, when a silent one
    has failed, or after `RETRIES` retries.
    """

    def __init__(
        self,
        core: Core,
        name: str,
        table: MemberTable,
        ask: Callable[..., int],
        then: Callable[[KeysAnswered, Container[str]], None],
    ) -> None:
        super().__init__(core, name, table.active_count)
        self._table = table
        self._ask = ask
        self._then = then
        self._silent = dict.fromkeys(entry.member.name for entry in table.active)
        self._unasked: list[str] = []  # in the current retry
        self._retries = 0
        self._number = 0  # of the broadcast query, once it has finished
        self._timer: Timer | None = None
        self._has_ended = False

    def answered(self, query: int, source: str, payload: bytes) -> None:
        if self._has_ended or source in self._responders:
            return
        super().answered(query, source, payload)
        self._silent.pop(source, None)
        if self._number and self._is_decided():
            self._end()

    def finished(self, outcome: QueryFinished) -> None:
        if self._number:
            return
        self._number = outcome.query
        if self._is_decided():
            self._end()
        else:  # Send nothing yet: this member may be stopping, which cancels the timer.
            self._timer = self._core.timers.arm(self._core.now, self._ask_batch)

    def _is_decided(self) -> bool:
        if not self._silent:  # Only the members that have joined meanwhile remain to be asked.
            names = (entry.member.name for entry in self._table.active)
            self._silent = {name: None for name in names if name not in self._responders}
        return bool(self._errors) or not self._silent

    def _ask_batch(self, _: object) -> None:
        core, self._timer = self._core, None
        if not self._unasked:
            self._unasked = list(self._silent)
            self._retries += 1
        batch = self._next_batch() if self._retries <= RETRIES else None
        if batch is None or self._is_decided():
            self._end()
            return
        pause = core.config.gossip_interval * (1 if self._unasked else _RETRY_INTERVALS)
        self._timer = core.timers.arm(core.now + pause, self._ask_batch)
        if batch:
            with suppress(QueueFull):  # The next retry asks these members.
                self._ask(to=batch, broadcast=False, collector=self)

    def _next_batch(self) -> dict[str, Address] | None:
        """Return the next members to ask, or None if one of them has failed."""
        batch: dict[str, Address] = {}
        size = min(BATCH_MAX, self._core.config.direct_query_max)
        while self._unasked and len(batch) < size:
            if (name := self._unasked.pop()) in self._silent:
                entry = self._table.get(name)
                if entry is None or entry.status is LEFT:
                    del self._silent[name]
                elif entry.status is FAILED:
                    return None
                else:
                    batch[name] = entry.member.address
        return batch

    def _end(self) -> None:
        self._has_ended = True
        self._core.timers.cancel(self._timer)
        self._members = len(self._responders) + len(self._silent)
        self._then(self._result(self._number), self._responders)
