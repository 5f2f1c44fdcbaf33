"""What a `Sender` needs from a connection. The simulator provides it without psycopg."""

from __future__ import annotations

from math import inf
from typing import Final, Protocol

#: SQLSTATE prefixes of errors that a retry may overcome: connection failures, a read-only server,
#: rollbacks, lack of resources, lock timeouts, shutdowns and I/O errors.
_TRANSIENT: Final = ("08", "25006", "40", "53", "55006", "55P03", "57", "58")


class Failure(Exception):
    """A statement failed, or got no response.

    Attributes:
        state: The SQLSTATE, or "" if the server sent none.
    """

    def __init__(self, text: str, state: str = "") -> None:
        super().__init__(" ".join(text.split()))
        self.state = state

    @property
    def is_transient(self) -> bool:
        """Whether a retry may succeed."""
        return not self.state or self.state.startswith(_TRANSIENT)


class Unfinished(Exception):
    """The caller's wait has timed out. The statement continues, and the connection stays usable."""


class Link(Protocol):
    """A connection to the primary.

    Attributes:
        advice: The remedy that is appended to a permanent error.
    """

    is_closed: bool
    is_listening: bool
    advice: str

    async def execute(
        self, statement: bytes, parameters: list[bytes | None], timeout: float, wait: float = inf
    ) -> bytes | None:
        """Run a statement that returns one value.

        Raises:
            Failure: The statement may or may not have taken effect. If it got no response for
                `timeout` seconds, the connection is closed.
            Unfinished: `wait` seconds have passed.
        """

    def check(self) -> None:
        """Close the connection if the server has closed it."""

    def close(self) -> None:
        """Close the connection. No statement may be running on another task or thread."""
