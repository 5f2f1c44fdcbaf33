"""Trace records of a simulated cluster, as plain dicts that can be written as JSON.

Simulators and real nodes share this format. The packages `memberlist`, `serfevents` and `raft` each
have an identical copy of this file. Each package's `tracing.py` defines the protocol-specific
fields of `message` and `state` records. Every record has `time` (seconds), `node` (a node's name,
or "" for the whole cluster) and `kind`:

| kind | meaning | additional fields |
|---|---|---|
| `started` | the node's process starts | |
| `ended` | the node crashes, or tracing of a real node stops | `recorded`: true if tracing stops |
| `paused`, `resumed` | the node is paused, or is resumed | |
| `cut` | the one-way link from the node to `to` is cut | `to` |
| `parted` | a partition begins | `sides`: maps node names to group numbers |
| `healed` | all links are restored | |
| `message` | the node sends a message | `to`, `type`, `arrives` (time; None if lost), and others |
| `event` | the node's state machine emits an event | `type`, the event's fields |
| `state` | the node's state changes | at least the fields that changed |
| `broken` | an invariant is violated | `rule`, `why` |
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, TypeAlias

from attrs import fields, has

Record: TypeAlias = dict[str, Any]

#: The maximum number of bytes of a payload that a record includes.
_SHOWN = 40
_OWN = frozenset({"time", "node", "kind", "type"})


class Tracer:
    """Writes trace records for a cluster, from the time at which the tracer is created.

    The module's docstring lists the kinds of records.

    Args:
        cluster: A simulated cluster. A new tracer replaces the cluster's previous tracer.
        write: Called with each record.
        message: A function that returns the record fields for a message. A message is delivered by
            calling a method of the state machine; the function receives that method's name and
            arguments.
        state: A function that returns the record fields for a node's current state, given the
            node's name.
        effects: The class names of the outputs that are I/O requests rather than events. No `event`
            record is written for these outputs.
    """

    def __init__(
        self,
        cluster: Any,
        write: Callable[[Record], object],
        *,
        message: Callable[[str, tuple[Any, ...]], Record],
        state: Callable[[str], Record],
        effects: Iterable[str],
    ) -> None:
        self._cluster = cluster
        self._write = write
        self._message = message
        self._state = state
        self._effects = frozenset(effects)
        self._states: dict[str, Record] = {}
        cluster.witness = self._saw
        for name in cluster.machines:
            self._record(name, "started", {})
            self._look(name)

    def stop(self) -> None:
        self._cluster.witness = None

    def broke(self, error: BaseException) -> None:
        """Write a trace record for `error`, which reports a violated invariant."""
        rule = getattr(error, "rule", type(error).__name__)
        self._record("", "broken", {"rule": rule, "why": str(error)})

    def _saw(self, name: str, kind: str, seen: dict[str, Any]) -> None:
        if kind == "stepped":
            self._look(name)
        elif kind == "sent":
            sent = {"to": seen["to"], "arrives": seen["arrives"]}
            self._record(name, "message", sent | self._message(seen["method"], seen["args"]))
        elif kind == "put out":
            output = seen["output"]
            if type(output).__name__ not in self._effects:
                self._record(name, "event", {"type": type(output).__name__, **plain(output)})
        else:
            self._states.pop(name, None)
            self._record(name, kind, seen)

    def _look(self, name: str) -> None:
        """If a node's state has changed, write a `state` record with the changed fields."""
        if name not in self._cluster.machines:
            return
        before, state = self._states.get(name, {}), self._state(name)
        changed = {key: value for key, value in state.items() if before.get(key, _OWN) != value}
        if changed:
            self._states[name] = state
            self._record(name, "state", changed)

    def _record(self, name: str, kind: str, further: Record) -> None:
        self._write({"time": self._cluster.now, "node": name, "kind": kind, **further})


def plain(output: Any) -> Record:
    """Return the fields of an output or a message as JSON-serialisable values.

    Fields that hold a member's record are omitted. The member's name from the first of those fields
    is stored under the key `member`. The fields of a nested `evidence` or `probe` object are merged
    into the result.
    """
    found: Record = {}
    names: Iterable[str] = getattr(output, "fields", ())
    if has(type(output)):
        names = [each.name for each in fields(type(output))]
    for key in names:
        value = getattr(output, key)
        if hasattr(value, "incarnation") and hasattr(value, "name"):
            found.setdefault("member", value.name)
        elif has(type(value)) and key in ("evidence", "probe"):
            found |= {inner: each for inner, each in plain(value).items() if inner not in found}
        else:
            found[f"{key}_" if key in _OWN else key] = _value(value)
    return found


def _value(value: Any) -> Any:
    """Convert a value to a JSON-serialisable value.

    An object of an unknown type is represented by its `name` attribute, or else by its `str`.
    """
    match value:
        case None | bool() | int() | float() | str():
            return value
        case Enum():
            return value.value
        case bytes() | memoryview():
            return bytes(value[:_SHOWN]).decode("ascii", "replace")
        case tuple() | list():
            return [_value(each) for each in value]
        case object(name=str(name)):  # For example, a member's record in a list.
            return name
        case _:
            return str(value)
