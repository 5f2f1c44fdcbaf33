"""Trace records of a simulated cluster, as plain dicts that can be written as JSON.

All simulators and real nodes use this format, so each package with a simulator has an identical
copy of this file. The package's `tracing.py` adds the contents of messages and states. Every record
has `time` (seconds), `node` (a name, or "" for all) and `kind`:

| kind | what happens | further fields |
|---|---|---|
| `started`, `ended` | a process begins, or crashes | `recorded`: true if only its record ends |
| `paused`, `resumed` | it is paused, or resumed | |
| `cut` | its link to another is cut, in this direction | `to` |
| `parted`, `healed` | a partition begins; all links work again | `sides`: a number by name |
| `message` | it sends a message | `to`, `type`, `arrives` (None if it is lost), its contents |
| `event` | its machine reports an event | `type`, its fields |
| `state` | its state changed | the fields that changed |
| `broken` | an invariant is broken | `rule`, `why` |
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum
from typing import Any, TypeAlias

from attrs import fields, has

Record: TypeAlias = dict[str, Any]

#: Bytes of a payload that are shown.
_SHOWN = 40
_OWN = frozenset({"time", "node", "kind", "type"})


class Tracer:
    """Writes records of a cluster, from now on.

    Args:
        cluster: A simulated cluster; it has one tracer at a time.
        write: Called with each record.
        message: Returns the contents of a message, given the input and arguments that deliver it.
        state: Returns the state of the state machine under a name.
        effects: Names of outputs that are not events.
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
        """Stop writing records."""
        self._cluster.witness = None

    def broke(self, error: BaseException) -> None:
        """Write a record of a broken invariant."""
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
        """Write the fields of a machine's state that changed."""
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
    """Return the fields of an output or a message as values that JSON can hold.

    A member's record becomes `member`, its name; the fields of evidence and probes are added.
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
    """Return a value that JSON can hold, or its text."""
    match value:
        case None | bool() | int() | float() | str():
            return value
        case Enum():
            return value.value
        case bytes() | memoryview():
            return bytes(value[:_SHOWN]).decode("ascii", "replace")
        case tuple() | list():
            return [_value(each) for each in value]
        case object(name=str(name)):  # a member among others
            return name
        case _:
            return str(value)
