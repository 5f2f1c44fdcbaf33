"""Records a simulated Raft cluster's messages and server states as trace records.

>>> from raft.testing import Cluster
>>> cluster, records = Cluster(seed=1), []
>>> tracer = trace(cluster, records.append)
>>> names = cluster.start(3)
>>> leader = cluster.elect()
>>> {each["type"] for each in records if each["kind"] == "message"} >= {"RequestVote"}
True
"""

from __future__ import annotations

from collections.abc import Callable

from raft.callbacks import check_plain
from raft.messages import Message
from raft.raft import Raft
from raft.testing.cluster import Cluster
from raft.testing.tracer import Record, Tracer, plain

#: The class names of the outputs that are I/O requests, for which no `event` record is written.
EFFECTS = ("SendMessage", "Persist")
#: Number of entries at the end of a Raft log whose terms are included in a `state` record.
_LOG_SHOWN = 24


def trace(cluster: Cluster, write: Callable[[Record], object]) -> Tracer:
    """Start tracing a cluster. `raft.testing.tracer` describes the record format.

    The trace records each server's role, term and other fields; see `raft.testing.tracing.state`.
    The additional field `due` is the time of the server's next timeout.
    """
    check_plain(write, "write")

    def state_of(name: str) -> Record:
        return {**state(cluster.machine(name)), "due": cluster.machines[name].next_timeout()}

    return Tracer(
        cluster, write, message=lambda _, args: message(args[0]), state=state_of, effects=EFFECTS
    )


def state(machine: Raft) -> Record:
    """Return a server's role, term, vote, leader, commit index, log and members as trace fields.

    The `log` field describes only the most recent entries. The field is a list: `[first_index,
    term, term, ...]`, with one term for each of those entries.
    """
    last = machine.last_index
    first = max(machine.first_index, last - _LOG_SHOWN + 1)
    return {
        "role": machine.role.value,
        "term": machine.term,
        "vote": machine.voted_for,
        "leader": machine.leader,
        "commit": machine.commit_index,
        "log": [first, *(machine.term_at(index) for index in range(first, last + 1))],
        "members": str(machine.configuration),
    }


def message(sent: Message) -> Record:
    """Return a Raft message's type and fields for a trace."""
    record = {"type": type(sent).__name__, **plain(sent)}
    for common in ("to", "source", "chunk"):
        record.pop(common, None)
    entries = getattr(sent, "entries", None)
    if entries is not None:
        record["entries"] = len(entries)
    return record
