"""Passes outputs to a storage and a transport, for both forms of `pump`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Protocol
from warnings import warn

from raft.groups.outputs import GroupOutput, ReplicaFailed, SendFrame
from raft.outputs import PersistGroups
from raft.statemachine.draining import OUTCOMES, Pump, Server
from raft.statemachine.errors import ServerFailed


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
                self._handle(_warn if handle is None else handle, output, server, output)
            elif isinstance(output.output, OUTCOMES):
                self._outcomes.append(output.output)
            elif not self._handle_for_group(handle, output):
                break
        return persists

    def _handle_for_group(
        self, handle: Callable[[Any], object] | None, output: GroupOutput
    ) -> bool:
        try:
            return self._handle(handle, output, output.machine, output.output)
        except ServerFailed as error:
            if not hasattr(output.machine, "requeue_task"):
                raise
            # The replica's `Applier` has failed, so its next `poll` must raise.
            output.machine.pump_state.fail(error)
            return True


def _warn(event: object) -> None:
    if isinstance(event, ReplicaFailed):
        message = f"the replica of the group {event.group!r} has failed: {event.error!r}"
        warn(message, RuntimeWarning, stacklevel=1)
