"""The error of a server that must be restarted."""

from __future__ import annotations

from collections.abc import Iterable

from raft.errors import RaftError
from raft.statemachine.outputs import RequestCompleted, RequestFailed


class ServerFailed(RaftError):
    """An earlier exception has left the server's state undefined.

    Reopen the storage, and start a new server and application from it. Requests without an outcome
    may still take effect.

    Attributes:
        error: The earlier exception.
        outcomes: The outcomes that `pump` had collected but not returned. Each is reported once.
    """

    def __init__(
        self, error: BaseException, outcomes: Iterable[RequestCompleted | RequestFailed] = ()
    ) -> None:
        super().__init__(error)
        self.error = self.__cause__ = error
        self.outcomes = list(outcomes)

    def __str__(self) -> str:
        cause = f"{type(self.error).__name__}: {self.error}".removesuffix(": ")
        return f"the server must be restarted from its storage after {cause}"
