"""One replica of Consul's state, without servers. Calls are applied as log entries."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from shoal.runtime.servers.consul.state.calls import Call, encode_call, name_of
from shoal.runtime.servers.consul.state.reader import Found
from shoal.runtime.servers.consul.state.replica import CALL, ConsulReplica, read_answer


class State:
    """One replica, with a log that commits immediately.

    Attributes:

        replica: The replica.
        index: The index of the last entry.
        token: The token secret that requests use.
    """

    def __init__(self) -> None:
        self.replica = ConsulReplica()
        self.index = 0
        self.token = ""

    def write(self, function: Callable[..., Any], *arguments: Any) -> Any:
        """Apply a call, and return its result."""
        self.index += 1
        entry = CALL + encode_call(Call(name_of(function), arguments, self.token, 0.0))
        return read_answer(self.replica._apply_write(self.index, entry, 1000 * self.index))

    def read(self, function: Callable[..., Found], *arguments: Any) -> Found:
        """Execute a read, and return its result."""
        return self.replica.read(Call(name_of(function), arguments, self.token, 0.0))
