"""Describe packets and member states for the trace of a membership simulation.

>>> from memberlist.testing import Cluster
>>> cluster, records = Cluster(seed=1), []
>>> names = cluster.start(3)
>>> tracer = trace(cluster, records.append)
>>> cluster.run(2.0)
>>> sorted({each["type"] for each in records if each["kind"] == "message"})
['Ack', 'Alive', 'Ping']
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from memberlist.callbacks import check_plain
from memberlist.errors import DecodeError
from memberlist.outputs import SendDatagram
from memberlist.testing.cluster import Cluster
from memberlist.testing.describe import describe
from memberlist.testing.tracer import Record, Tracer
from memberlist.wire.envelope import PACKET, REQUEST, decode_envelope

#: The class names of the outputs that are I/O requests, for which no `event` record is written.
EFFECTS = ("SendDatagram", "OpenStream", "SendStream", "CloseStream", "SendMessage")


def trace(cluster: Cluster, write: Callable[[Record], object]) -> Tracer:
    """Start tracing a cluster; `memberlist.testing.tracer` describes the record format.

    The trace has records of members' states and of packets. A `state` record contains a member's
    `incarnation` and its local `health` score (higher is less healthy). In the record of a packet,
    `type` is the type of the packet's first message, and `parts` describes each message. If the
    cluster was created with `by_name=True`, each chunk of a stream also has a record, whose `type`
    is "StreamRequest" or "StreamResponse".
    """
    check_plain(write, "write")

    def state(name: str) -> Record:
        machine = cluster.view(cluster.machine(name))
        return {"incarnation": machine.incarnation, "health": machine.health}

    return Tracer(cluster, write, message=_message, state=state, effects=EFFECTS)


def _message(method: str, args: tuple[Any, ...]) -> Record:
    """Return the trace fields that describe a datagram or a `SendMessage` message."""
    if method != "receive_message":
        return packet(args[0])
    try:
        kind, _, body = decode_envelope(args[0])
    except DecodeError:  # A custom state machine may use another format.
        return packet(args[0])
    if kind == PACKET:
        return packet(body)
    name = "StreamRequest" if kind == REQUEST else "StreamResponse"
    return {"type": name, "parts": [f"{name} {len(body)} bytes"]}


def packet(data: bytes) -> Record:
    """Return the trace fields `type` and `parts`, which describe the messages in a packet.

    If the packet cannot be decoded, `type` is "Packet". This function does not decrypt packets.
    """
    text = describe(SendDatagram(("", 0), data)).partition("[")[2][:-1]
    kind = text.partition(" ")[0]
    return {"type": kind if kind.isalpha() else "Packet", "parts": text.split(" + ")}
