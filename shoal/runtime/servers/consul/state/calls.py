"""The registry of the functions that read and write the replicated state.

In a Raft log entry or in a request to another agent, a function is identified by the name
`MODULE.FUNCTION`. Each function takes the state as its first argument. The function names and the
order of their arguments must never change, because existing Raft logs depend on them.
"""

from __future__ import annotations

from collections.abc import Callable
from types import ModuleType
from typing import Any, Final, NamedTuple

import msgpack

from shoal.runtime.servers.consul.state import (
    auth_methods,
    autopilot,
    catalog,
    coordinates,
    health,
    keys,
    members,
    mirroring,
    names,
    old_tokens,
    overview,
    policies,
    queries,
    rights,
    servers,
    sessions,
    snapshots,
    tokens,
    transactions,
)

#: The modules that define callable functions; each lists its functions in `CALLS`.
MODULES: Final[tuple[ModuleType, ...]] = (
    keys,
    sessions,
    transactions,
    catalog,
    health,
    coordinates,
    members,
    servers,
    autopilot,
    overview,
    snapshots,
    queries,
    policies,
    tokens,
    old_tokens,
    auth_methods,
    mirroring,
    rights,
    names,
)


class Call(NamedTuple):
    """A request to run a read or write function on the replicated state.

    Attributes:
        name: The name of the function, such as "keys.get".
        arguments: The function's arguments, except for the first argument (the state). msgpack must
            be able to encode the arguments.
        token: The secret ID of the request's ACL token; "" if the request has no token.
        at: The time of the request, in seconds since 1970.
    """

    name: str
    arguments: tuple[Any, ...]
    token: str
    at: float


def name_of(function: Callable[..., Any]) -> str:
    """Return the name, `MODULE.FUNCTION`, that identifies `function` in log entries and requests.

    `function` is one of the functions that read or write the replicated state.

    >>> name_of(keys.get)
    'keys.get'
    """
    return f"{function.__module__.rpartition('.')[2]}.{function.__name__}"


def encode_call(call: Call) -> bytes:
    """Encode a call as bytes."""
    return bytes(msgpack.packb((call.name, call.arguments, call.token, call.at)))


def decode_call(data: bytes) -> Call:
    """Decode the result of `encode_call`; malformed bytes may raise any exception."""
    name, arguments, token, at = msgpack.unpackb(data, use_list=True, strict_map_key=False)
    return Call(name, tuple(arguments), token, at)


_ALL: Final = {name_of(call): call for module in MODULES for call in module.CALLS}
#: The read functions, which return `Found`, and the write functions, each keyed by name.
READS: Final = {
    name: call for name, call in _ALL.items() if call.__annotations__["return"] == "Found"
}
WRITES: Final = {name: call for name, call in _ALL.items() if name not in READS}
#: The functions that need no valid token, because they check the token themselves or return no
#: secret.
OPEN: Final = frozenset({"tokens.own", "rights.resolve", "servers.consensus"})
#: The functions that may return data or change the state without checking a permission of the
#: request's token. A call of any other function that does so is rejected. Besides the functions in
#: `OPEN`, the exemptions have these reasons:
#:
#: - The ACL bootstrap runs before any token exists that could authorise the bootstrap.
#: - A prepared query that stores a token runs with the permissions of the stored token.
#: - A request that reads a legacy token, or logs out, already contains the token's secret.
UNASKED: Final = OPEN | {
    "tokens.bootstrap",
    "auth_methods.log_out",
    "old_tokens.token",
    # Any client that knows the ID of an unnamed query has access to it.
    *(f"queries.{name}" for name in ("create", "update", "delete", "query", "execute", "found_by")),
}
