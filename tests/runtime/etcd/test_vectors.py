"""Replays traffic recorded between real programs and etcd, and compares every response field.

The recordings are JSON files in `vectors/`. Each item of `calls` is [second, method, request,
response, error]. Fields have their protobuf names, and default values are omitted. `header` is the
revision, and an error is [code, text]. Each item of `watches` is [number of preceding calls,
request, events], and an event is [kind, key-value, previous]. A long value is abbreviated as
`~number:size`, with the same number for equal values. A lease that expired on the server leaves a
gap in the revisions.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from kvstore.dialects.etcd.messages import EtcdError
from kvstore.dialects.etcd.watches import WatchStream
from shoal.runtime.etcd_api.translation import event, watch_create_request
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.state.replica import CHANGES, READS, EtcdReplica
from shoal.runtime.servers.etcd.state.requests import decode_answer, encode_request

METHODS = CHANGES | READS
VECTORS = sorted((Path(__file__).parent / "vectors").glob("*.json"))


@pytest.mark.slow
@pytest.mark.parametrize("path", VECTORS, ids=lambda path: path.stem)
def test_responses_match_a_real_etcd(path: Path) -> None:
    vectors = json.loads(path.read_text())
    replica, watches = EtcdReplica(), Watches(vectors["watches"])

    for number, (second, method, fields, answer, error) in enumerate(vectors["calls"]):
        if method not in METHODS or method == "LeaseTimeToLive":  # which depends on the moment
            continue
        now = int(second * 1000)
        writes = method in ("Put", "DeleteRange", "Txn")
        if (answer or {}).get("header", 0) > replica.state.etcd.revision + writes:
            replica.state.etcd.tick(now + 3000)  # a lease has ended
        watches.begin(number, replica)
        if method == "LeaseGrant" and answer:
            fields = {"ID": answer["ID"]} | fields  # noqa: PLW2901 - which the server chose

        found = said(replica, method, fields, now)

        wanted = error or plain(message(response_of(method), answer))
        assert found == wanted, f"{second} s: {method} {fields}"
        watches.poll()

    watches.begin(len(vectors["calls"]), replica)
    watches.poll()
    watches.check()


def response_of(method: str) -> Any:
    return getattr(pb, f"{method.replace('Compact', 'Compaction')}Response")


def said(replica: EtcdReplica, method: str, fields: Any, now: int) -> Any:
    """Return the answer to a request, or its error."""
    kind, _, _ = METHODS[method]
    request = encode_request(method, "", message(kind, fields).SerializeToString())
    try:
        answer = replica.read(request[1:]) if method in READS else replica.run(request[1:], now)
        revision, body = decode_answer(answer)
    except EtcdError as error:
        return [int(error.code), error.message]
    made = response_of(method).FromString(body)
    made.header.revision = revision
    return plain(made)


class Watches:
    """The watches of the recorded programs, and what ours report."""

    def __init__(self, recorded: Any) -> None:
        self.waiting = sorted(recorded, key=lambda watch: watch[0])
        self.streams: list[tuple[WatchStream, Any, list[Any]]] = []

    def begin(self, number: int, replica: EtcdReplica) -> None:
        """Begin those that began before a call."""
        while self.waiting and self.waiting[0][0] <= number:
            _, request, events = self.waiting.pop(0)
            stream = replica.state.etcd.watch()
            stream.create(watch_create_request(message(pb.WatchCreateRequest, request)))
            self.streams.append((stream, events, []))

    def poll(self) -> None:
        """Keep what they report."""
        for stream, _, found in self.streams:
            while (response := stream.poll()) is not None:
                found += [plain(event(change)) for change in response.events]
                if response.canceled:
                    end = pb.WatchResponse(
                        watch_id=response.watch_id,
                        canceled=True,
                        compact_revision=response.compact_revision,
                        cancel_reason=response.cancel_reason,
                    )
                    found.append(plain(end))

    def check(self) -> None:
        """Compare; a recording may end earlier than ours."""
        for _, events, found in self.streams:
            wanted = [plain(recorded_event(*each)) for each in events]
            assert found[: len(wanted)] == wanted


def recorded_event(kind: str, fields: Any, previous: Any) -> Any:
    if kind == "canceled":
        return message(pb.WatchResponse, fields)
    made = message(pb.Event, {"type": kind, "kv": fields})
    if previous is not None:
        made.prev_kv.CopyFrom(message(pb.KeyValue, previous))
    return made


def message(kind: Any, fields: Any) -> Any:
    """Return a message with recorded fields."""
    made = kind()
    for name, value in fields.items():
        field = kind.DESCRIPTOR.fields_by_name[name]
        if name == "header":
            made.header.revision = value
        elif isinstance(value, list):
            getattr(made, name).extend(part(field, each) for each in value)
        elif field.message_type is not None:
            getattr(made, name).CopyFrom(part(field, value))
        else:
            setattr(made, name, part(field, value))
    return made


def part(field: Any, value: Any) -> Any:
    if field.message_type is not None:
        return message(getattr(pb, field.message_type.name), value)
    if field.enum_type is not None and isinstance(value, str):
        return field.enum_type.values_by_name[value].number
    return unpacked(str(value)) if field.type == field.TYPE_BYTES else value


def unpacked(text: str) -> bytes:
    if not text.startswith("~"):
        return text.encode("latin-1")
    number, size = text[1:].split(":")
    pattern = f"~{number}:{size}|".encode()
    return (pattern * (int(size) // 4 + 1))[: int(size)]


def plain(made: Any) -> Any:
    """Return the fields of a message that are not empty."""
    fields = {}
    for field, value in made.ListFields():
        is_list = isinstance(value, Sequence) and not isinstance(value, bytes | str)
        if field.message_type is None:
            fields[field.name] = list(value) if is_list else value
        elif is_list:
            fields[field.name] = [plain(each) for each in value]
        elif inner := plain(value):
            fields[field.name] = inner
    return fields
