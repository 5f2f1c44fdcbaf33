"""Writes an HTML page that replays a simulation around the time of a test failure."""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from os import PathLike
from pathlib import Path
from typing import Any, Final

import raft.testing.tracing
from memberlist.testing.tracer import Record, Tracer
from memberlist.testing.tracing import packet
from shoal.runtime.visualise.film import Film, Stage
from shoal.runtime.visualise.page import page
from shoal.runtime.visualise.watching import RECORDS_MAX, last_seconds
from shoal.testing.sim.process import outside
from shoal.testing.sim.trace import ENDINGS, FAULT, Event, Kind
from shoal.testing.sim.world import World

#: The seconds that a replay shows before and after the failure.
BEFORE: Final = 20.0
AFTER: Final = 2.0

_ABOUT: Final = (
    "The programs' output, store calls and faults. Step back to see how the failure began."
)

#: Maps each kind of trace event that changes a host's appearance in the HTML replay to the `kind`
#: field of the replay's record.
_STATES: Final = {
    Kind.START: "started",
    Kind.PAUSE: "paused",
    Kind.RESUME: "resumed",
    **dict.fromkeys(ENDINGS, "ended"),
}


@contextmanager
def recording(world: World, path: str | PathLike[str], at: float) -> Iterator[None]:
    """If the `with` block raises an exception, write an HTML replay of the simulation to `path`.

    The replay covers the seconds around the virtual time `at`.
    """
    network = world.network
    records: deque[Record] = deque(maxlen=RECORDS_MAX)

    def write(record: Record) -> None:
        if record["kind"] != "event" and record["time"] <= at + AFTER:
            records.append(record)

    def state(name: str) -> Record:
        store = network.machines[name].store
        if store is None:
            return {}
        known = raft.testing.tracing.state(store.raft)
        return {key: _named(known[key]) for key in ("role", "term", "leader")}

    tracer = Tracer(network, write, message=_message, state=state, effects=())
    try:
        yield
    except BaseException as error:  # `pytest.fail` raises no `Exception`
        tracer.stop()
        events = [event for event in world.trace.events if event.at <= at + AFTER]
        told = [record for event in events for record in _records(event)]
        why = str(error).partition("\n")[0]
        broken = {"time": at, "node": "", "kind": "broken", "rule": type(error).__name__}
        every = [*records, *told, {**broken, "why": why}]
        shown = deque(sorted(every, key=lambda record: float(record["time"])))
        film = Film("failure", title="A simulation failed", about=_ABOUT, speed=0.5)
        film.stages.append(Stage(records=last_seconds(shown, BEFORE + AFTER)))
        with outside():
            Path(path).write_text(page([film]), encoding="utf-8")
        raise
    finally:
        tracer.stop()


def _records(event: Event) -> Iterator[Record]:
    """Convert a trace event to the records that the HTML replay displays."""
    node, text = ("", f"{FAULT} {event.text}") if event.host == FAULT else (event.host, event.text)
    if event.kind in _STATES:
        yield {"time": event.at, "node": node, "kind": _STATES[event.kind]}
    yield {"time": event.at, "node": node, "kind": "event", "type": "Told", "text": text}


def _message(method: str, args: tuple[Any, ...]) -> Record:
    """Describe a Raft message or a gossip packet as a record for the HTML replay."""
    return raft.testing.tracing.message(args[0]) if method == "receive" else packet(args[0])


def _named(value: Any) -> Any:
    """Shorten the server IDs in a string to host names; return any other value unchanged."""
    return re.sub(r"\.[0-9a-f]{12}\b", "", value) if isinstance(value, str) else value
