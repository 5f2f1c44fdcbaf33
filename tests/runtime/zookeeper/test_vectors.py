"""Replays traffic recorded between real programs and ZooKeeper, and compares the responses.

The recordings are JSON files in `vectors/`. Each item of `items` is [zxid, second, session,
request, fields, error, response], with default field values omitted. Zxids and sessions are
numbered from 1. A stat is [czxid, mzxid, pzxid, version, cversion, dataLength, numChildren,
ephemeralOwner]. Long data is abbreviated as `~number:size`, with the same number for equal data.
`~x` marks data that differs in each run. ACLs and pings were not recorded, and TTL nodes were
disabled.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import msgpack
import pytest

from kvstore.commands import Noop
from kvstore.dialects.zookeeper.values import Code, ZookeeperError
from shoal.runtime.servers.zookeeper.state.reads import READS, Asker
from shoal.runtime.servers.zookeeper.state.replica import (
    CLOSE,
    CONFIGURE,
    OPEN,
    WRITE,
    ZookeeperReplica,
    encode_request,
)
from shoal.runtime.servers.zookeeper.wire.jute import Reader
from shoal.runtime.servers.zookeeper.wire.requests import CHANGES, CREATES, Op
from tests.runtime.zookeeper.packets import op_of, packed, unpacked

pytestmark = pytest.mark.real_time

VECTORS = sorted((Path(__file__).parent / "vectors").glob("*.json"))
UNTOLD = {Code.NO_AUTH, Code.UNIMPLEMENTED}
LASTING = 10**9


@pytest.mark.slow
@pytest.mark.parametrize("path", VECTORS, ids=lambda path: path.stem)
def test_responses_and_events_match_a_real_zookeeper(path: Path) -> None:
    items = json.loads(path.read_text())["items"]
    replay = Replay(items)
    wanted: dict[int, list[Any]] = {}

    for item in items:
        zxid, second, session, kind, fields, error, answer = item
        if kind == "event":
            wanted.setdefault(session, []).append(fields)
        elif kind == "end":
            replay.disconnect(item)
        elif kind != "connect" and error not in UNTOLD:
            found = replay.say(zxid, second, session, op_of(kind), fields)
            assert found == (error, expected(answer, fields)), f"{second} s: {kind} {fields}"

    for session, events in wanted.items():
        found = replay.events[session][: len(events)]  # a recording may end earlier than ours
        assert sorted(found) == sorted(events), f"session {session}"


class Replay:
    """Our state, and the recorded sessions."""

    def __init__(self, items: Any) -> None:
        self.replica = ZookeeperReplica()
        self.replica.ended = lambda _: self.poll()  # a client hears of its own nodes, too
        self.replica.run(encode_request(CONFIGURE, b"")[1:], 0)
        self.base = self.replica.store.applied_index
        self.connects = [item for item in items if item[3] == "connect"]
        self.lasts = {item[2]: item for item in items if item[3] != "event"}
        self.sessions: dict[int, int] = {}
        self.gone: list[int] = []  # those whose clients left without a word
        self.events: dict[int, list[Any]] = {}

    def run(self, second: float, kind: int, *fields: object) -> Any:
        request = encode_request(kind, *fields)[1:]
        _, answer = msgpack.unpackb(self.replica.run(request, int(second * 1000)))
        self.poll()
        return answer

    def say(self, zxid: int, second: float, session: int, op: Op, fields: Any) -> Any:
        """Return the error and the answer of a request that had a zxid."""
        self.advance(zxid - (op in CHANGES or op == Op.CLOSE_SESSION), second)
        if session not in self.sessions:
            self.connect(next(item for item in self.connects if item[2] == session))
        number, packet = self.sessions[session], packed(op, fields)
        if op == Op.CLOSE_SESSION:
            self.run(second, CLOSE, number)
            return 0, {}
        if op == Op.SYNC:
            return 0, {"path": fields["path"]}
        if op in CHANGES:
            ((error, _, answer),) = self.run(second, WRITE, 0, number, [], [(op, packet)], 0, 0)
        else:
            asker = Asker(self.replica, self.replica.zookeeper.session(number), [], print)
            try:
                error, answer = 0, READS[op](asker, Reader(packet))
            except ZookeeperError as refused:
                error, answer = refused.code, b""
        return error, {} if error else self.decoded(op, fields, Reader(answer))

    def advance(self, zxid: int, second: float) -> None:
        """Do what happened before a transaction: sessions began and ended, others were refused."""
        while self.replica.store.applied_index - self.base < zxid:
            if self.connects and self.connects[0][1] <= second + 0.05:
                self.connect(self.connects[0])
            elif self.gone:
                self.run(second, CLOSE, self.sessions[self.gone.pop(0)])
            else:
                self.replica.store.apply(Noop())

    def connect(self, item: Any) -> None:
        self.connects.remove(item)
        _, second, session, *_ = item
        if session not in self.sessions:
            self.sessions[session], _ = self.run(second, OPEN, LASTING, b"")

    def disconnect(self, item: Any) -> None:
        session = item[2]
        if session in self.sessions:
            self.replica.zookeeper.watches.forget(self.sessions[session])
            if self.lasts[session] is item:
                self.gone.append(session)

    def poll(self) -> None:
        """Keep the events."""
        watches = self.replica.zookeeper.watches
        for session, number in self.sessions.items():
            while number in watches.waiting and (event := watches.poll(number)):
                self.events.setdefault(session, []).append([event.type, event.path])

    def decoded(self, op: Op, fields: Any, reader: Reader) -> Any:
        """Return an answer as the vectors have it."""
        if op == Op.MULTI:
            results = [self.decoded_part(kind, part, reader) for kind, part in fields["ops"]]
            return {"results": results}
        found: dict[str, Any] = {}
        if op in CREATES:
            found["path"] = reader.text()
        elif op == Op.GET_DATA:
            found["data"] = alike(reader.buffer())
        elif op in {Op.GET_CHILDREN, Op.GET_CHILDREN2}:
            found["children"] = sorted(reader.vector(reader.text))
        elif op == Op.GET_EPHEMERALS:
            found["paths"] = sorted(reader.vector(reader.text))
        elif op == Op.GET_ALL_CHILDREN_NUMBER:
            found["number"] = reader.int()
        if not reader.is_at_end and op != Op.ADD_WATCH:
            found["stat"] = self.stat(reader)
        return without_root(found, fields)

    def decoded_part(self, kind: str, fields: Any, reader: Reader) -> Any:
        op, _, _ = reader.int(), reader.bool(), reader.int()
        if op == -1:
            return ["error", reader.int()]
        found: dict[str, Any] = {}
        if op in CREATES:
            found["path"] = reader.text()
        if op not in {Op.CREATE, Op.DELETE, Op.CHECK}:
            found["stat"] = self.stat(reader)
        return [kind, without_root(found, fields)]

    def stat(self, reader: Reader) -> list[int]:
        czxid, mzxid, _, _ = (reader.long() for _ in range(4))
        version, cversion, _ = reader.int(), reader.int(), reader.int()
        owner, size, count, pzxid = reader.long(), reader.int(), reader.int(), reader.long()
        zxids = [max(0, each - self.base) for each in (czxid, mzxid, pzxid)]
        owners = [session for session, number in self.sessions.items() if number == owner]
        return [*zxids, version, cversion, size, count, *(owners or [0])]


def alike(data: bytes | None) -> Any:
    """Return data, or its size if each run generates different data."""
    return len(data) if data and data.startswith(b"~x") else data


def expected(answer: Any, fields: Any) -> Any:
    """Return a recorded answer as ours are decoded."""
    found = dict(answer or {})
    if "data" in found:
        found["data"] = alike(unpacked(found))
    for name in found.keys() & {"children", "paths"}:
        found[name] = sorted(found[name])
    return without_root(found, fields)


def without_root(found: Any, fields: Any) -> Any:
    """Leave out the stat of the root, which counts nodes of the server's own."""
    return {key: each for key, each in found.items() if key != "stat" or fields.get("path") != "/"}
