"""The trace format that all simulators share, for every kind of cluster event."""

from __future__ import annotations

import json
from collections.abc import Callable
from enum import Enum
from typing import Any

import pytest
from attrs import frozen

import memberlist.testing.tracing
import raft.testing.tracing
import serfevents.testing.tracing
from memberlist.testing import Cluster as Membership
from raft.testing import Cluster as Consensus
from raft.testing import InvariantBroken
from serfevents.testing import Cluster as Events

SIMULATORS = [
    (Consensus, raft.testing.tracing),
    (Membership, memberlist.testing.tracing),
    (Events, serfevents.testing.tracing),
]

simulators = pytest.mark.parametrize(
    ("make", "module"), SIMULATORS, ids=["raft", "memberlist", "serfevents"]
)


@simulators
def test_cluster_events_are_recorded(make: Callable[..., Any], module: Any) -> None:
    records: list[dict[str, Any]] = []
    cluster = make(seed=1)
    cluster.start(3)
    cluster.run(3.0)
    tracer = module.trace(cluster, records.append)

    cluster.cut("n1", "n2")
    cluster.partition(["n3"])
    cluster.run(3.0)
    cluster.heal()
    cluster.pause("n1")
    cluster.resume("n1")
    cluster.resume("n1")
    cluster.crash("n2")
    cluster.restart("n2")
    if make is Events:
        cluster.fire("n1", "deploy", b"")
    cluster.conditions(loss=0.5)
    cluster.run(5.0)
    cluster.witness("n9", "stepped", {})  # as a server that crashed between two outputs
    tracer.broke(InvariantBroken("reads", "a stale one"))
    tracer.stop()
    cluster.run(1.0)

    assert records[-1] == {
        "time": cluster.now - 1.0,
        "node": "",
        "kind": "broken",
        "rule": "reads",
        "why": "reads: a stale one",
    }
    assert [
        each["kind"] for each in records if each["kind"] not in ("message", "event", "state")
    ] == [
        *["started"] * 3,
        *("cut", "parted", "healed", "paused", "resumed", "ended", "started", "broken"),
    ]
    assert [each["sides"] for each in records if each["kind"] == "parted"] == [{"n3": 1}]
    assert {"message", "state"} <= {each["kind"] for each in records}
    lost = [each["arrives"] is None for each in records if each["kind"] == "message"]
    assert any(lost)
    assert not all(lost)
    assert json.loads(json.dumps(records)) == records


class Colour(Enum):
    RED = "red"


@frozen
class Member:
    name: str
    incarnation: int


@frozen
class Evidence:
    since: float
    time: float


@frozen
class Happened:
    node: Member
    type: Colour
    evidence: Evidence
    data: bytes
    several: tuple[object, ...]


@pytest.mark.parametrize("package", ["raft", "memberlist", "serfevents"])
def test_fields_are_converted_to_json_types(package: str) -> None:
    plain = __import__(f"{package}.testing.tracer", fromlist=["plain"]).plain
    happened = Happened(
        Member("n1", 2),
        Colour.RED,
        Evidence(0.5, 7.0),
        b"\xffab",
        (None, Colour.RED, 1 + 2j, Member("n2", 1)),
    )

    assert plain(happened) == {
        "member": "n1",
        "type_": "red",
        "since": 0.5,
        "time_": 7.0,
        "data": "\ufffdab",
        "several": [None, "red", "(1+2j)", "n2"],
    }
    assert plain(object()) == {}


def test_an_encrypted_packet_is_a_packet() -> None:
    assert memberlist.testing.tracing.packet(b"\xfe1234")["type"] == "Packet"


def test_messages_to_named_members_are_traced_with_their_types() -> None:
    cluster, records = Membership(seed=1, by_name=True), []
    cluster.start(2)
    memberlist.testing.tracing.trace(cluster, records.append)
    cluster.join("n1", "n2")
    cluster.run(3.0)

    assert "SendMessage" not in {each["type"] for each in records if each["kind"] == "event"}
    types = {each["type"] for each in records if each["kind"] == "message"}
    assert types >= {"Ping", "Ack", "StreamRequest", "StreamResponse"}
    assert "Packet" not in types


def test_a_message_in_an_unknown_format_is_traced_as_a_packet() -> None:
    cluster, records = Membership(seed=1, by_name=True), []
    cluster.start(2)
    memberlist.testing.tracing.trace(cluster, records.append)

    cluster.send("n1", "n2", "receive_message", (b"\xff",))

    assert records[-1]["type"] == "Packet"
