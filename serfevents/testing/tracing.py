"""Describe packets and member states for the trace of a `serfevents` simulation.

>>> from serfevents.testing import Cluster
>>> cluster, records = Cluster(seed=1), []
>>> names = cluster.start(3)
>>> tracer = trace(cluster, records.append)
>>> ltime = cluster.fire("n1", "deploy", b"v1")
>>> cluster.run(2.0)
>>> {each["type"] for each in records if each["kind"] == "message"}
{'UserEvent'}
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from serfevents.callbacks import check_plain
from serfevents.testing.cluster import Cluster
from serfevents.testing.tracer import Record, Tracer
from serfevents.wire.messages import MessageType

#: The names of the output classes that the tracer treats as I/O requests, not as events.
#: The effects `Reconnect` and `LeaveMembership` are traced as events, because no packet in the
#: trace would show them.
EFFECTS = ("Broadcast", "SendReply", "Remember", "UpdateMeta", "ChangeKeyring", "Rejoin")
_CLOCKS = ("member_time", "event_time", "query_time")


def trace(cluster: Cluster, write: Callable[[Record], object]) -> Tracer:
    """Start tracing a cluster; `serfevents.testing.tracer` describes the record format.

    In the trace, a member's state consists of the member's three Lamport clocks. A packet may
    contain several messages. In a packet's trace record, the field `type` is the type of the first
    message, and the field `parts` lists the types of all the messages.
    """
    check_plain(write, "write")

    def state(name: str) -> Record:
        statistics = cluster.machine(name).statistics()
        return {clock: int(statistics[clock]) for clock in _CLOCKS}

    return Tracer(cluster, write, message=_message, state=state, effects=EFFECTS)


def _message(method: str, args: tuple[Any, ...]) -> Record:
    """Return the trace fields that describe a packet of Serf messages."""
    del method
    names = [MessageType(payload[0]).name.title().replace("_", "") for payload in args[0]]
    return {"type": names[0], "parts": names}
