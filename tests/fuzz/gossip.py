"""Fuzz targets for the data that a member of a gossip pool receives from the network."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache
from random import Random
from typing import Any

import serfevents
import vivaldi
from memberlist import Config, Keyring, SendDatagram, SendStream
from memberlist.testing import Birth, Cluster
from memberlist.wire.codec import encode_compressed
from serfevents import (
    Broadcast,
    InvalidExpression,
    QueryReceived,
    SendReply,
    SerfEvents,
    compile_expression,
)
from serfevents.snapshots.reader import SnapshotReader
from shoal.runtime.serf.session import RpcSession, pack
from shoal.serf.agent import SerfAgent
from tests.fuzz.campaign import Feed, Target

STRANGER = ("10.9.9.9", 7946)

#: The versions of Serf's protocol that make members speak it.
CONFIG = Config.lan(app_versions=(2, 5, 5))

KEY = bytes(range(16))

#: What a query has room for, in bytes.
EXPRESSION_MAX = 1024


class Recording(Cluster):
    """A cluster that records the data that its members send."""

    datagrams: list[bytes]
    streams: dict[int, bytes]

    def route(self, name: str, output: Any) -> None:
        """Record datagrams and stream data before routing them."""
        if isinstance(output, SendDatagram):
            self.datagrams.append(output.data)
        elif isinstance(output, SendStream):
            key = (int(name[1:]) << 32) + output.stream
            self.streams[key] = self.streams.get(key, b"") + output.data
        super().route(name, output)


def agent(birth: Birth, *, key: bytes | None = None) -> SerfAgent:
    """Return a `SerfAgent` for the simulator."""
    return SerfAgent(
        birth.name,
        birth.address,
        birth.config,
        serfevents.Config(),
        rng=birth.rng,
        now=birth.now,
        tags={"role": "web"},
        known=birth.known,
        keyring=Keyring([key]) if key else None,
        entropy=Random(birth.name).randbytes,
        coordinates=vivaldi.Config.serf(),
    )


@cache
def recorded(key: bytes | None = None) -> tuple[tuple[bytes, ...], tuple[bytes, ...]]:
    """Return sample datagrams and streams from a short simulation."""
    cluster = Recording(
        lambda birth: agent(birth, key=key),
        seed=1,
        config=CONFIG,
        view=lambda machine: machine.membership,
    )
    cluster.datagrams, cluster.streams = [], {}
    cluster.start(4, warm=False)
    cluster.call("n1", "fire", "deploy", b"v1")
    cluster.call("n2", "query", "uptime", b"", ack=True, relay_factor=1)
    cluster.call("n3", "set_tags", {"role": "db", "zone": "a"})
    cluster.call("n2", "set_state", "small", b"1")
    cluster.call("n3", "set_state", "large", bytes(2000))
    cluster.run(2.0)
    cluster.call("n4", "leave")
    cluster.crash("n3")
    cluster.run(20.0)
    distinct = tuple(dict.fromkeys(cluster.datagrams))
    return distinct[:: max(1, len(distinct) // 400)], tuple(dict.fromkeys(cluster.streams.values()))


def drained(machine: Any) -> str:
    """Poll all outputs, and return their types and rejection reasons as one string."""
    told = []
    while (output := machine.poll()) is not None:
        told.append(f"{type(output).__name__} {getattr(output, 'reason', '')!s:.40}")
    return " ".join(sorted(set(told)))


def one_of_three(key: bytes | None = None) -> SerfAgent:
    """Return an agent that knows two others."""
    cluster = Cluster(
        lambda birth: agent(birth, key=key),
        seed=1,
        config=CONFIG,
        check=False,
        view=lambda machine: machine.membership,
    )
    cluster.start(3)
    machine: SerfAgent = cluster.machine("n1")
    drained(machine)
    return machine


def datagrams(key: bytes | None = None) -> Callable[[], Feed]:
    """Return a factory of feed functions that pass datagrams to an agent."""

    def begin() -> Feed:
        machine = one_of_three(key)

        def feed(data: bytes) -> str:
            if len(data) > CONFIG.datagram_size:  # an attacker would compress a payload this large
                data = encode_compressed(data)
            machine.receive_datagram(data, STRANGER, 1.0)
            machine.check_invariants()
            return drained(machine)

        return feed

    return begin


def streams() -> Feed:
    """Return a feed function that passes each input to an agent as a complete stream."""
    machine = one_of_three()

    def feed(data: bytes) -> str:
        stream = machine.stream_accepted(STRANGER, 1.0)
        half = len(data) // 2
        for part in (data[:half], data[half:]):
            machine.stream_received(stream, part, 1.0)
        machine.stream_closed(stream, 1.0)
        machine.check_invariants()
        return drained(machine)

    return feed


@cache
def payloads() -> Sequence[bytes]:
    """Return sample Serf payloads: events, queries, replies, intents and states."""
    asking, asked = (
        SerfEvents(name, ("10.0.0.1", 7946), rng=Random(name), now=0.0, tags={"r": "w"})
        for name in ("n1", "n2")
    )
    for machine, other in ((asking, asked), (asked, asking)):
        machine.member_joined(other.name, STRANGER, other.meta, CONFIG.versions, 0.0)
    asking.fire("deploy", b"v1", 1.0)
    asking.query("uptime", b"", 1.0, ack=True, relay_factor=1)
    asking.query("role", b"x", 1.0, nodes=["n2"], tags={"r": "^w.*$"})
    asking.set_tags({"r": "db"}, 1.0)
    asking.leave(2.0)
    kept = [asking.state(True), asked.state(False)]
    for machine, other in ((asking, asked), (asked, asking)):
        while (output := machine.poll()) is not None:
            if isinstance(output, Broadcast | SendReply):
                kept.append(output.payload)
                other.receive(output.payload, machine.name, 2.0)
            elif isinstance(output, QueryReceived) and machine is asked:
                machine.respond(output.query, b"answer", 2.0)
    return tuple(dict.fromkeys(kept))


def events() -> Feed:
    """Return a feed function that passes each input to `SerfEvents` as a message and a state."""
    rng = Random(1)
    machine = SerfEvents("n1", ("10.0.0.1", 7946), rng=rng, now=0.0, tags={"role": "w" * 200})

    def feed(data: bytes) -> str:
        machine.receive(data, STRANGER, 1.0)
        machine.merge(data, 1.0, join=True)
        machine.check_invariants()
        return drained(machine)

    return feed


def expressions() -> Feed:
    """Return a feed function that compiles a tag expression and matches it against a long tag."""
    tag = "web-" + "a" * 500

    def feed(data: bytes) -> str:
        try:
            expression = data[:EXPRESSION_MAX].decode("utf-8", "replace")
            return str(compile_expression(expression).search(tag))
        except InvalidExpression as error:
            return error.reason

    return feed


def snapshots() -> Feed:
    """Return a feed function that reads a Serf snapshot file."""

    def feed(data: bytes) -> str:
        reader = SnapshotReader()
        for at in range(0, len(data), 1000):
            reader.receive(data[at : at + 1000])
        return " ".join(sorted({damage.reason for damage in reader.restored().damages}))

    return feed


def rpc() -> Feed:
    """Return a feed function for an agent's RPC session, with and without authentication."""

    def feed(data: bytes) -> str:
        told = []
        for before in (b"", RPC_HELLO):
            session = RpcSession("secret")
            session.receive(before + data)
            while (asked := session.next_request()) is not None:
                told.append(asked.command)
            session.take()
            told.append(session.over)
        return " ".join(told)

    return feed


def rpc_request(command: str, body: Mapping[str, Any] | None = None) -> bytes:
    """Return a request as clients of Serf's RPC send it."""
    head = pack({"Command": command, "Seq": 1})
    return head if body is None else head + pack(body)


RPC_HELLO = rpc_request("handshake", {"Version": 1}) + rpc_request("auth", {"AuthKey": "secret"})

RPC_SAMPLES = (
    RPC_HELLO,
    rpc_request("members"),
    rpc_request("members-filtered", {"Tags": {"role": "web"}, "Status": "alive", "Name": "n.*"}),
    rpc_request("event", {"Name": "deploy", "Payload": b"v1", "Coalesce": True}),
    rpc_request("query", {"Name": "up", "FilterNodes": ["n1"], "Timeout": 5, "RequestAck": True}),
    rpc_request("join", {"Existing": ["10.0.0.1:7946"], "Replay": False}),
    rpc_request("tags", {"Tags": {"a": "b"}, "DeleteTags": ["c"]}),
    rpc_request("stream", {"Type": "member-join,user:deploy"}),
    rpc_request("install-key", {"Key": "AAAAAAAAAAAAAAAAAAAAAA=="}),
    rpc_request("get-coordinate", {"Node": "n1"}),
    rpc_request("respond", {"ID": 1, "Payload": b"x"}),
)

EXPRESSION_SAMPLES = (
    b"^web$",
    b"w(eb|ww){1,3}[0-9]+",
    b"(?i)A*a*a*b",
    b"((a{1,9}){1,9}){1,9}",
    b"\\pL+\\d*?[^\\W_]",
    b"(x+x+)+y",
)

SNAPSHOT_SAMPLES = (
    b"alive: n1 127.0.0.1:7946\nclock: 5\nevent-clock: 7\nquery-clock: 2\nnot-alive: n1\n",
    b"alive: a b [::1]:7946\ncoordinate: {}\n#comment\nleave\n",
)

TARGETS = {
    "agent": Target("packets for a whole Serf agent", lambda: recorded()[0], datagrams()),
    "agent-encrypted": Target(
        "the same with a key that the sender has", lambda: recorded(KEY)[0], datagrams(KEY)
    ),
    "agent-streams": Target("streams to a whole Serf agent", lambda: recorded()[1], streams),
    "serfevents": Target("messages and states of Serf", payloads, events),
    "expressions": Target("tag expressions of queries", lambda: EXPRESSION_SAMPLES, expressions),
    "serf-snapshots": Target("an agent's memory", lambda: SNAPSHOT_SAMPLES, snapshots),
    "serf-rpc": Target("requests to an agent's RPC", lambda: RPC_SAMPLES, rpc),
}
