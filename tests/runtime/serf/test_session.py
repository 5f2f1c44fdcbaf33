"""The RPC session against the recorded bytes of a real agent, and against malicious clients."""

from __future__ import annotations

import json
import tracemalloc
from pathlib import Path
from random import Random
from typing import Any

import msgpack
import pytest

from serfevents import (
    Change,
    KeysAnswered,
    Member,
    MembersChanged,
    QueryReceived,
    Status,
    UserEventReceived,
)
from shoal.runtime.serf import records
from shoal.runtime.serf.session import (
    PENDING_MAX,
    REQUEST_SIZE_MAX,
    Asked,
    RpcSession,
    pack,
)
from vivaldi import Coordinate

pytestmark = pytest.mark.real_time

VECTORS = Path(__file__).parent / "vectors" / "serf_rpc.json"
ANSWERS = {
    name: bytes.fromhex(answer)
    for name, answer in json.loads(VECTORS.read_text())["answers"].items()
}


def ask(command: str, number: int, body: object = None) -> bytes:
    """Encode a request as the `serf` command does."""
    header = pack({"Command": command, "Seq": number})
    return header if body is None else header + msgpack.packb(body)


def greeted(key: str = "") -> RpcSession:
    session = RpcSession(key)
    session.receive(ask("handshake", 0, {"Version": 1}))
    assert session.next_request() is None
    session.take()
    return session


def all_of(session: RpcSession) -> list[Asked]:
    found = []
    while (asked := session.next_request()) is not None:
        found.append(asked)
    return found


# --- the session's own affairs, as a real agent answers them ----------------------------------


def test_nothing_is_done_before_the_handshake() -> None:
    session = RpcSession()

    session.receive(ask("members", 0))

    assert session.next_request() is None
    assert session.take() == ANSWERS["handshake required"]
    assert session.over == "Handshake required"


def test_a_handshake_is_made_once_in_version_1() -> None:
    session = RpcSession()

    for number, version in enumerate((2, 1, 1)):
        session.receive(ask("handshake", number, {"Version": version}))

    assert session.next_request() is None
    expected = ("unsupported version", "handshake", "second handshake")
    assert session.take() == b"".join(ANSWERS[name] for name in expected)
    assert not session.over


def test_an_unknown_command_ends_the_session() -> None:
    session = greeted()

    session.receive(ask("bogus", 5) + ask("members", 6))

    assert session.next_request() is None
    assert session.take() == ANSWERS["unknown command"]
    assert session.over == "Unsupported command"


def test_a_key_is_asked_for_only_where_there_is_one() -> None:
    session = greeted()

    session.receive(ask("auth", 3, {"AuthKey": "zz"}) + ask("auth", 4, {"AuthKey": ""}))
    session.receive(ask("members", 5))

    assert session.next_request() == Asked(5, "members", {})
    assert session.take() == ANSWERS["wrong key"] + ANSWERS["right key"]


def test_without_the_key_every_command_is_answered_with_a_refusal() -> None:
    session = greeted("secret")
    refused = {"Error": "Authentication required"}

    session.receive(ask("members", 1) + ask("event", 2, {"Name": "x"}) + ask("bogus", 3))

    assert session.next_request() is None
    assert session.take() == b"".join(pack({**refused, "Seq": number}) for number in (1, 2, 3))
    assert not session.over


def test_the_key_opens_everything() -> None:
    session = greeted("secret")

    session.receive(ask("auth", 1, {"AuthKey": "secret"}) + ask("stats", 2))

    assert session.next_request() == Asked(2, "stats", {})
    assert session.take() == pack({"Error": "", "Seq": 1})


# --- requests ---------------------------------------------------------------------------------

#: Each command with a body as clients send it, and the fields that are read.
REQUESTS: list[tuple[str, dict[str, Any] | None, dict[str, Any]]] = [
    ("members", None, {}),
    (
        "members-filtered",
        {"Tags": {"role": "w.*"}, "Status": "alive", "Name": "n"},
        {"Tags": {"role": "w.*"}, "Status": "alive", "Name": "n"},
    ),
    ("members-filtered", {}, {"Tags": {}, "Status": "", "Name": ""}),
    (
        "event",
        {"Name": "deploy", "Payload": b"v1", "Coalesce": True},
        {"Name": "deploy", "Payload": b"v1", "Coalesce": True},
    ),
    (
        "event",
        {"Name": "deploy", "Payload": None},
        {"Name": "deploy", "Payload": b"", "Coalesce": False},
    ),
    (
        "event",
        {"Name": "deploy", "Payload": "text"},
        {"Name": "deploy", "Payload": b"text", "Coalesce": False},
    ),
    ("force-leave", {"Node": "b"}, {"Node": "b", "Prune": False}),
    ("force-leave", {"Node": "b", "Prune": True}, {"Node": "b", "Prune": True}),
    (
        "join",
        {"Existing": ["a", "b:1"], "Replay": True},
        {"Existing": ("a", "b:1"), "Replay": True},
    ),
    ("stream", {"Type": "user:x"}, {"Type": "user:x"}),
    ("monitor", {"LogLevel": "info"}, {"LogLevel": "info"}),
    ("stop", {"Stop": (1 << 64) - 1}, {"Stop": (1 << 64) - 1}),
    ("leave", None, {}),
    ("install-key", {"Key": "AA=="}, {"Key": "AA=="}),
    ("use-key", {"Key": "AA=="}, {"Key": "AA=="}),
    ("remove-key", {"Key": "AA=="}, {"Key": "AA=="}),
    ("list-keys", None, {}),
    ("tags", {"Tags": {"a": "1"}, "DeleteTags": ["b"]}, {"Tags": {"a": "1"}, "DeleteTags": ("b",)}),
    ("tags", {"Tags": None, "DeleteTags": None}, {"Tags": {}, "DeleteTags": ()}),
    (
        "query",
        {
            "FilterNodes": ["a"],
            "FilterTags": {"role": "db"},
            "RequestAck": True,
            "RelayFactor": 2,
            "Timeout": -1_500_000_000,
            "Name": "load",
            "Payload": b"x",
        },
        {
            "Name": "load",
            "Payload": b"x",
            "FilterNodes": ("a",),
            "FilterTags": {"role": "db"},
            "RequestAck": True,
            "RelayFactor": 2,
            "Timeout": -1_500_000_000,
        },
    ),
    ("respond", {"ID": 7, "Payload": b"x"}, {"ID": 7, "Payload": b"x"}),
    ("stats", None, {}),
    ("get-coordinate", {"Node": "a", "More": [1]}, {"Node": "a"}),
]


@pytest.mark.parametrize(("command", "body", "fields"), REQUESTS)
def test_a_request_is_read(command: str, body: object, fields: dict[str, Any]) -> None:
    session = greeted()

    session.receive(ask(command, 9, body))

    assert session.next_request() == Asked(9, command, fields)
    assert (session.next_request(), session.take(), session.over) == (None, b"", "")


def test_requests_may_be_cut_anywhere_and_follow_each_other() -> None:
    session = greeted()
    data = b"".join(ask(command, 9, body) for command, body, _ in REQUESTS)
    found = []

    for byte in data:
        session.receive(bytes([byte]))
        found += all_of(session)

    assert found == [Asked(9, command, fields) for command, _, fields in REQUESTS]


def test_names_that_are_no_utf_8_survive() -> None:
    session = greeted()

    session.receive(ask("force-leave", 1, {"Node": b"\xff\xfe"}))
    asked = session.next_request()

    assert asked is not None
    session.answer(1, asked.fields["Node"])
    assert b"\xa2\xff\xfe" in session.take()


# --- clients that mean no good ----------------------------------------------------------------


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (b"\xc1", "failed to decode: FormatError"),
        (b"\x81\x90\x01", "failed to decode: TypeError"),  # a list for a key
        (b"\x90", "failed to decode: expected a map of fields, not list"),
        (b"\x05", "failed to decode: expected a map of fields, not int"),
        (b"\x81\xa3Seq\xff", "failed to decode: Seq must be from"),
        (b"\x81\xa3Seq\xa15", "failed to decode: Seq must be of type int, not bytes"),
        (b"\x81\xa3Seq\xcb" + bytes(8), "failed to decode: Seq must be of type int, not float"),
        (b"\x81\xa7Command\x05", "failed to decode: Command must be of type bytes, not int"),
        (b"\x91" * 2000, "failed to decode: StackError"),
        (b"\xdd\xff\xff\xff\xff", "failed to decode: ValueError"),
        (b"\xdf\xff\xff\xff\xff", "failed to decode: ValueError"),
        (b"\xc0", "Unsupported command"),
        (ask("event", 1, [1]), "failed to decode: expected a map of fields, not list"),
        (ask("event", 1, {"Name": 5}), "failed to decode: Name must be of type bytes, not int"),
        (
            ask("event", 1, {"Coalesce": 1}),
            "failed to decode: Coalesce must be of type bool, not int",
        ),
        (ask("tags", 1, {"Tags": {1: "x"}}), "failed to decode: expected a string, not int"),
        (
            ask("tags", 1, {"DeleteTags": [None]}),
            "failed to decode: expected a string, not NoneType",
        ),
        (ask("query", 1, {"RelayFactor": 300}), "failed to decode: RelayFactor must be from"),
        (ask("respond", 1, {"ID": -1}), "failed to decode: ID must be from"),
    ],
)
def test_a_malformed_request_ends_the_session(data: bytes, reason: str) -> None:
    session = greeted()

    session.receive(data)

    assert session.next_request() is None
    assert session.over.startswith(reason)
    session.receive(ask("members", 1))
    assert session.next_request() is None


def test_an_endless_request_ends_the_session() -> None:
    session = greeted()

    session.receive(b"\xc6" + (REQUEST_SIZE_MAX * 2).to_bytes(4, "big"))
    for _ in range(20):
        session.receive(bytes(REQUEST_SIZE_MAX // 16))
        assert session.next_request() is None

    assert session.over == f"a request is larger than {REQUEST_SIZE_MAX} bytes"


@pytest.mark.slow
@pytest.mark.parametrize(
    "header", [b"\xdc\x10\x00", b"\xdd\x00\x00\x10\x00", b"\x81\x01\xdc\x10\x00"]
)
def test_the_declared_size_of_an_unfinished_request_allocates_nothing(header: bytes) -> None:
    sessions = [RpcSession("secret") for _ in range(16)]
    tracemalloc.start()
    for session in sessions:
        for _ in range(500):
            session.receive(header)
            assert session.next_request() is None
    _, peak = tracemalloc.get_traced_memory()
    tracemalloc.stop()

    assert peak < 16 * 100_000  # with room for each claim: 33 MB a client
    assert not any(session.over for session in sessions)


def test_requests_may_be_cut_anywhere() -> None:
    session = greeted()
    requests = ask("event", 1, {"Name": "deploy", "Payload": b"x" * 300}) + ask("members", 2)

    whole = greeted()
    whole.receive(requests)
    expected = all_of(whole)

    found = []
    for at in range(len(requests)):
        session.receive(requests[at : at + 1])
        found += all_of(session)

    assert len(found) == 2
    assert found == expected


@pytest.mark.parametrize("attempt", range(20))
def test_no_bytes_raise(attempt: int, seed: int) -> None:
    rng = Random(f"{seed} {attempt}")
    good = b"".join(ask(command, 9, body) for command, body, _ in REQUESTS)

    for _ in range(50):
        session = greeted()
        data = bytearray(good)
        for _ in range(rng.randrange(1, 6)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        session.receive(bytes(data))
        requests = all_of(session)
        session.take()

        assert session.over or len(requests) <= len(REQUESTS) * 4


def test_queries_without_a_response_are_eventually_evicted() -> None:
    session = greeted()

    numbers = [session.expect_response(query) for query in range(PENDING_MAX + 2)]

    assert numbers[:3] == [1, 2, 3]
    assert [session.pending(number) for number in (1, 2, 3, 99999)] == [None, None, 2, None]


# --- answers, as a real agent sends them ------------------------------------------------------

VERSIONS = bytes((1, 5, 2, 2, 5, 5))
WEB_TAGS = {"role": "web", "x-y.1": "2\t3"}
WEB = Member("a", ("127.0.0.1", 24001), WEB_TAGS, Status.ALIVE, VERSIONS)
FAILED = Member("b", ("127.0.0.1", 24002), {}, Status.FAILED, VERSIONS)


def answered(*parts: tuple[int, str, dict[str, Any] | None]) -> bytes:
    session = RpcSession()
    for number, error, body in parts:
        session.answer(number, error, body)
    return session.take()


def test_members_are_answered_as_serf_does() -> None:
    assert answered((2, "", records.members([WEB]))) == ANSWERS["members"]
    assert answered((3, "", records.members([]))) == ANSWERS["no members"]


def test_events_are_encoded_as_by_serf() -> None:
    plain = UserEventReceived(3, "deploy", b"v2", coalesce=False)
    merged = UserEventReceived(4, "deploy", b"v3", coalesce=True)
    query = QueryReceived(17, 3, 99, "load", b"hi", "a", 10.0)
    failed = MembersChanged(Change.FAILED, (FAILED,))

    assert answered((26, "", None), (25, "", records.happening(plain))) == ANSWERS["plain event"]
    assert (
        answered((27, "", None), (25, "", records.happening(merged))) == ANSWERS["coalescing event"]
    )
    assert answered((3, "", records.happening(query, 1))) == ANSWERS["query told"]
    assert answered((3, "", records.happening(failed))) == ANSWERS["member failed"]


def test_queries_are_encoded_as_by_serf() -> None:
    response = records.query("response", "a", b"mine")
    acknowledged = records.query("ack", "b")
    done = records.query("done")

    assert answered((28, "", response), (28, "", done)) == ANSWERS["query answered"]
    assert (
        answered((36, "", None), (36, "", acknowledged), (36, "", done))
        == ANSWERS["query acknowledged"]
    )


def test_keys_are_answered_as_serf_does() -> None:
    key = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
    in_use = dict.fromkeys(("a", "b"), "Removing the primary key is not allowed")
    none = dict.fromkeys(("a", "b", "cc"), "Keyring is empty (encryption not enabled)")

    def told(name: str, members: int, errors: int = 0, **more: dict[str, Any]) -> dict[str, Any]:
        messages, keys = (tuple(more.get(part, {}).items()) for part in ("messages", "keys"))
        return records.keys(KeysAnswered(1, name, members, members, errors, messages, keys, ()))

    listed = told("list-keys", 2, keys={key: 2})
    installed = told("install-key", 2)
    refused = told("remove-key", 2, 2, messages=in_use)
    unencrypted = told("list-keys", 3, 3, messages=none)

    assert answered((13, "", listed)) == ANSWERS["keys"]
    assert answered((14, "", installed)) == ANSWERS["key installed"]
    assert answered((16, "2/2 nodes reported failure", refused)) == ANSWERS["key in use"]
    assert answered((1, "3/3 nodes reported failure", unencrypted)) == ANSWERS["no keyring"]


def test_joins_and_coordinates_are_answered_as_serf_does() -> None:
    theirs = msgpack.unpackb(ANSWERS["coordinate"][13:])["Coord"]
    ours = records.coordinate(Coordinate.from_json(theirs))

    assert answered((9, "", records.joined(1))) == ANSWERS["join"]
    assert answered((11, "", ours)) == ANSWERS["coordinate"]
    assert answered((12, "", records.coordinate(None))) == ANSWERS["no coordinate"]


def test_a_log_line_is_sent_in_one_field() -> None:
    assert answered((2, "", records.log("hello"))) == pack({"Error": "", "Seq": 2}) + pack(
        {"Log": "hello"}
    )
