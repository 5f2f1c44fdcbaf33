"""Writes an HTML page that replays the last seconds of a failed simulation.

The page also shows which invariant was violated.

This module records simulated clusters, and does not depend on the predefined scenarios of
`shoal.visualise`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import contextmanager
from os import PathLike
from pathlib import Path
from typing import Any

import memberlist.testing
import memberlist.testing.tracing
import raft.testing
import raft.testing.tracing
import serfevents.testing
import serfevents.testing.tracing
from shoal.runtime.visualise.film import Film, Record, Stage
from shoal.runtime.visualise.page import page

#: The number of seconds before a failure that the replay shows, and the maximum number of records
#: in the replay.
LAST = 30.0
RECORDS_MAX = 60_000

_ABOUT = "These are the last seconds before the failure. Step back to see how the failure began."


def record_cluster(cluster: Any, write: Any) -> Any:
    """Start tracing a simulated `raft`, `memberlist` or `serfevents` cluster; return the tracer.

    `write` is called with each trace record.
    """
    match cluster:
        case raft.testing.Cluster():
            return raft.testing.tracing.trace(cluster, write)
        case memberlist.testing.Cluster():
            return memberlist.testing.tracing.trace(cluster, write)
        case serfevents.testing.Cluster():
            return serfevents.testing.tracing.trace(cluster, write)
        case _:
            raise TypeError(f"{type(cluster).__name__} is not a simulated cluster")


@contextmanager
def filmed(cluster: Any, path: str | PathLike[str], *, last: float = LAST) -> Iterator[None]:
    """Record a simulation, and write an HTML replay if the block raises `AssertionError`.

        with filmed(cluster, "failure.html"):
            cluster.run(60.0)

    The `AssertionError` is re-raised with a note that gives the path of the HTML file.

    Args:
        cluster: A simulated cluster of `raft`, `memberlist` or `serfevents`.
        path: The path of the HTML file, which is written only after a failure.
        last: The length of the replay in seconds. The replay ends at the failure. The replay is
            also limited to the last 60,000 trace records.
    """
    file = Path(path).absolute()  # The block may call `os.chdir`.
    records: deque[Record] = deque(maxlen=RECORDS_MAX)
    tracer = record_cluster(cluster, records.append)
    try:
        yield
    except AssertionError as error:
        tracer.broke(error)  # this also ensures at least one record
        film = Film("failure", title="A simulation failed", about=_ABOUT, speed=0.1)
        film.stages.append(Stage(records=last_seconds(records, last)))
        file.write_text(page([film]), encoding="utf-8")
        error.add_note(f"to watch the last seconds of the simulation, open {path}")
        raise
    finally:
        tracer.stop()


def last_seconds(records: deque[Record], last: float) -> list[Record]:
    """Return the records of the final `last` seconds.

    The result begins with older records that describe the situation at the start of that interval.
    The older records include the last event that partitioned or healed the network, the faults and
    restarts after that event, and the last state of each node.
    """
    if not records:
        return []
    begin = records[-1]["time"] - last
    before: dict[str, Record] = {}
    links: list[Record] = []
    shown: list[Record] = []
    for record in records:
        if record["time"] >= begin:
            shown.append(record)
        elif record["kind"] == "state":
            name = record["node"]
            before[name] = before.get(name, {}) | record | {"time": begin}
        elif record["kind"] in ("healed", "parted"):
            links = [{**record, "time": begin}]
        elif record["kind"] not in ("message", "event"):
            links.append({**record, "time": begin})
    return [*links, *before.values(), *shown]
