"""Serf's internal queries that list, install, use and remove gossip encryption keys.

This module sends these key queries to all members, and responds to received key queries. The
keyring itself is managed by the driver, which is the code that calls `SerfEvents`. If encryption is
enabled, a valid install, use or remove query produces a `ChangeKeyring` output. The response is
sent after the driver has handled that output and called `keyring_changed`.

Source: serf/keymanager.go, serf/internal_query.go.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Sequence
from typing import Final

from serfevents.core import Core
from serfevents.errors import DecodeError
from serfevents.incoming_queries import IncomingQueries
from serfevents.keytext import encode_key
from serfevents.member_table import MemberTable
from serfevents.outputs import ChangeKeyring, KeyChange, KeysAnswered, QueryFinished
from serfevents.queries import INTERNAL_PREFIX, Collector, Queries
from serfevents.stats import count_name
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

NO_KEYRING: Final = "No keyring to modify (encryption not enabled)"
EMPTY_KEYRING: Final = "Keyring is empty (encryption not enabled)"


class Keys:
    """Responds to the internal queries that list or change this member's gossip keyring.

    Args:
        core: The state that all components of `SerfEvents` share, such as the configuration, the
            counters and the output queue.
        incoming: The component that receives key queries and sends the responses.
        supply: A function that returns the encryption keys, primary key first. Pass None instead of
            a function if encryption is disabled.
    """

    __slots__ = ("_changes", "_core", "_incoming", "_supply")

    def __init__(
        self, core: Core, incoming: IncomingQueries, supply: Callable[[], Sequence[bytes]] | None
    ) -> None:
        self._core = core
        self._incoming = incoming
        self._supply = supply
        # Maps the number of each pending `ChangeKeyring` to the number of the query that requested
        # the change, oldest first.
        self._changes: OrderedDict[int, int] = OrderedDict()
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
        asked = core.next_number()
        self._changes[asked] = number
        if len(self._changes) > core.config.pending_queries_max:
            self._changes.popitem(last=False)
        core.emit(ChangeKeyring(asked, change, key))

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
        """Return a `list-keys` response with as many keys as fit in `query_response_size_limit`.

        If keys are omitted, the response's `message` reports how many keys are included.
        """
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

    def ask(
        self,
        name: str,
        key: bytes = b"",
        *,
        relay_factor: int = 0,
        then: Callable[[KeysAnswered], None] | None = None,
    ) -> int:
        """Send the keyring query `name`, such as `install-key`, to all members.

        Return the number that identifies the operation in the resulting `KeysAnswered`.

        Raises:
            PayloadTooLarge, QueueFull: As in `Queries.ask`.
        """
        members = self._table.active_count
        operation = _Operation(name, members, then or self._core.emit)
        payload = encode_key_request(KeyRequest(key))
        return self._queries.ask(
            INTERNAL_PREFIX + name, payload, relay_factor=relay_factor, collector=operation
        )


class _Operation(Collector):
    """Combines the members' responses to one keyring query into a `KeysAnswered` result."""

    def __init__(self, name: str, members: int, then: Callable[[KeysAnswered], None]) -> None:
        self._name = name
        self._members = members
        self._then = then
        self._errors = 0
        self._messages: dict[str, str] = {}
        self._keys: dict[str, int] = {}
        self._primary_keys: dict[str, int] = {}

    def answered(self, query: int, source: str, payload: bytes) -> None:  # noqa: ARG002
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
        self._then(
            KeysAnswered(
                outcome.query,
                self._name,
                self._members,
                outcome.responses,
                self._errors,
                tuple(self._messages.items()),
                tuple(self._keys.items()),
                tuple(self._primary_keys.items()),
            )
        )
