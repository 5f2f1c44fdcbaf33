"""Requests and responses of Consul's HTTP API, as plain values with field names in snake case."""

from __future__ import annotations

from typing import Literal, TypeAlias

import attrs

from kvstore.errors import reduce_error

Behavior: TypeAlias = Literal["release", "delete"]

Verb: TypeAlias = Literal[
    "set",
    "cas",
    "lock",
    "unlock",
    "get",
    "get-or-empty",
    "get-tree",
    "check-index",
    "check-session",
    "check-not-exists",
    "delete",
    "delete-tree",
    "delete-cas",
]


class ConsulError(Exception):
    """An error response. The request changed nothing."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status
        self.message = message

    __reduce__ = reduce_error


@attrs.frozen
class KVPair:
    """A key with its value and metadata, as Consul's KV API returns it.

    `value` is None if the stored value is empty or the response omits values.
    """

    key: str
    value: bytes | None
    flags: int = 0
    create_index: int = 0
    modify_index: int = 0
    lock_index: int = 0
    session: str = ""


@attrs.frozen
class SessionEntry:
    """One session. `ttl` and `lock_delay` are in seconds, and a `ttl` of 0 means no TTL."""

    id: str
    name: str
    node: str
    checks: tuple[str, ...]
    behavior: Behavior
    ttl: float
    lock_delay: float
    create_index: int


@attrs.frozen
class KVOp:
    """One operation of a transaction.

    For the verbs `cas`, `delete-cas` and `check-index`, `index` is the key's expected modify index.
    """

    verb: Verb
    key: str
    value: bytes = b""
    flags: int = 0
    index: int = 0
    session: str = ""


@attrs.frozen
class TxnError:
    """The failure of one operation; `what` is the error message."""

    op_index: int
    what: str


@attrs.frozen
class TxnAnswer:
    """The response to a transaction, which contains either results or errors, never both.

    The response is falsy if it contains errors.
    """

    results: tuple[KVPair, ...] = ()
    errors: tuple[TxnError, ...] = ()

    def __bool__(self) -> bool:
        return not self.errors
