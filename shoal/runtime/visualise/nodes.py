"""Records a trace of a real (not simulated) `Member` or `Node`, in the simulators' format.

The recorder intercepts the outputs of a node's state machines before the I/O layer handles the
outputs. Timestamps are wall-clock times, so the files of several nodes can be merged.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any

import memberlist.testing.tracing
import raft.testing.tracing
import serfevents.testing.tracing
from memberlist import Address, SendDatagram
from raft import SendMessage
from raft.testing.tracer import plain
from shoal.runtime.member.member import Member
from shoal.runtime.visualise.film import Record
from shoal.runtime.visualise.records import write_record

#: State machine outputs that are neither messages nor events.
_EFFECTS = {
    *memberlist.testing.tracing.EFFECTS,
    *raft.testing.tracing.EFFECTS,
    *serfevents.testing.tracing.EFFECTS,
    "Answered",
}

#: Fields that contain gossip encryption keys. The recorder omits these fields, because users share
#: trace files with other people.
_SECRETS = {"keys", "primary_keys", "rotation", "result"}

#: Fields that contain server IDs. The recorder replaces each ID with the server's member name.
_SERVERS = {"leader", "vote", "members", "configuration", "previous"}

LOGGER = logging.getLogger("shoal.visualise")


@contextmanager
def recorded(node: Member, path: str | PathLike[str]) -> Iterator[None]:
    """Record the messages, events and states of a running member or node during the block.

        async with Node("n1", directory="n1") as node:
            with recorded(node, "n1.jsonl"):
                ...

    `shoal visualise n1.jsonl n2.jsonl` replays the traces of several nodes. The recorded messages
    are the gossip datagrams and the Raft messages that the node sends.

    Args:
        node: The running member or node.
        path: The file that the records are appended to.
    """
    with Path(path).open("a", encoding="utf-8", buffering=1) as file:
        write = partial(write_record, file)
        recorder = node.inspect(lambda core: _Recorder(core.machine, write))
        try:
            yield
        finally:
            node.inspect(lambda _: recorder.stop())


class _Recorder:
    """Traces the outputs of a node's memberlist, Serf and store state machines."""

    def __init__(self, machine: Any, write: Callable[[Record], object]) -> None:
        self._machine = machine
        self._write = write
        self._name: str = machine.membership.node.name
        self._store = getattr(machine, "store", None)
        self._names: dict[Address, str] = {}
        self._state: Record = {}
        self._parts = [machine.membership, machine.events]
        if self._store is not None:
            self._parts.append(self._store)
        self._is_over = False
        self._record("started", {})
        self._record_state()
        for part in self._parts:
            part.poll = self._seen(part.poll)

    def stop(self) -> None:
        for part in self._parts:
            del part.poll
        self._record("ended", {"recorded": True})

    def _seen(self, poll: Callable[[], Any]) -> Callable[[], Any]:
        def polled() -> Any:
            output = poll()
            if output is None:
                self._record_state()
            else:
                self._see(output)
            return output

        return polled

    def _see(self, output: Any) -> None:
        if isinstance(output, SendDatagram):
            fields = memberlist.testing.tracing.packet(output.data)
            self._record("message", {"to": self._member(output.to), **fields})
        elif isinstance(output, SendMessage):
            fields = raft.testing.tracing.message(output.message)
            self._record("message", {"to": self._server(output.message.to), **fields})
        elif (kind := type(output).__name__) not in _EFFECTS:
            fields = {key: value for key, value in plain(output).items() if key not in _SECRETS}
            self._record("event", {"type": kind, **self._named(fields)})

    def _record_state(self) -> None:
        """Add the node's changed values to the trace, as a record of the kind `state`.

        Values that are unchanged since the last such record are omitted. The values are the
        incarnation number, the health score and, on a server, the Raft state.
        """
        membership = self._machine.membership
        state: Record = {"incarnation": membership.incarnation, "health": membership.health}
        if self._store is not None:
            state |= raft.testing.tracing.state(self._store.raft)
        changed = {key: value for key, value in state.items() if self._state.get(key) != value}
        if changed:
            self._state = state
            self._record("state", self._named(changed))

    def _named(self, fields: Record) -> Record:
        """Return `fields` with known server IDs replaced by member names.

        Only the fields that are listed in `_SERVERS`, such as "leader", are changed.
        """
        for key in _SERVERS & fields.keys():
            for server, member in getattr(self._machine, "servers", {}).items():
                if isinstance(fields[key], str):
                    fields[key] = fields[key].replace(server, str(member.name))
        return fields

    def _record(self, kind: str, fields: Record) -> None:
        if self._is_over:
            return
        try:
            self._write({"time": round(time.time(), 6), "node": self._name, "kind": kind, **fields})
        except OSError as error:  # a full trace disk must not stop the node
            self._is_over = True
            LOGGER.warning(
                "%s: cannot write the trace file, so recording stops: %s", self._name, error
            )

    def _member(self, address: Address) -> str:
        if address not in self._names:
            self._names = {node.address: node.name for node in self._machine.membership.nodes}
        return self._names.get(address, f"{address[0]}:{address[1]}")

    def _server(self, server: str) -> str:
        """Return the member name for the server ID `server`, or the ID itself if it is unknown."""
        known = self._machine.servers.get(server)
        return server if known is None else str(known.name)
