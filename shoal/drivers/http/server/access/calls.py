"""What the clients' port exchanges with a program's `admit`, and with its own gate."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

if TYPE_CHECKING:
    from kvstore import Credential


class ClientCall(NamedTuple):
    """A remote client's command or query for the extension of an `Extended` store.

    Attributes:
        name: The name of the client's token, or None for a client without one.
        actor: The `actor` for `kvstore.encode_command`, with which a command of the store has
            exactly the token's rules. It is None for a client without a token.
        data: What the client has passed to `for_extension`.
        is_query: Whether it is a query.
    """

    name: str | None
    actor: Credential | None
    data: bytes
    is_query: bool


Admit: TypeAlias = Callable[[ClientCall], bytes]


class Denial(Exception):
    """A call is refused. The argument tells the client what it lacks."""

    def __str__(self) -> str:
        return f"access denied: {self.args[0]}"[:500].encode(errors="backslashreplace").decode()


class NeedsQuorumCheck(Exception):
    """The decision must not rest on a replica that may be behind."""
