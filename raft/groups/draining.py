"""Passes outputs to a storage and a transport, for both forms of `pump`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol

from raft.groups.outputs import GroupOutput, SendFrame
from raft.outputs import PersistGroups
from raft.statemachine.draining import OUTCOMES, Pump, Server


class Storage(Protocol):
    """The durable log of a host, such as `raft.wal.GroupStorage`."""

    def write(self, persists: list[PersistGroups], /) -> object:
        """Write the batches in order; they must be durable when this returns."""


class HostPump(Pump):
    """A `Pump` for the outputs of `Groups`."""

    def _poll(
        self,
        server: Server,
        send: Callable[[str, bytes], object],
        handle: Callable[[Any], object] | None,
    ) -> list[Any]:
        persists = []
        while (output := server.poll()) is not None:
            if isinstance(output, SendFrame):
                self._send(send, output.to, output.data)
            elif isinstance(output, PersistGroups):
                persists.append(output)
            elif not isinstance(output, GroupOutput):
                self._handle(handle, output, server, output)
            elif isinstance(output.output, OUTCOMES):
                self._outcomes.append(output.output)
            elif not self._handle(handle, output, output.machine, output.output):
                break
        return persists
