"""The first attempt of a short command: an answer at once, or the long way."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from memberlist import Address, Node, NodeState
from memberlist.wire.streams import encode_push_pull
from raft.sessions import Command, decode_request
from serfevents import encode_tags
from shoal.command.direct import CHANGE_MAX, Unusual, change_at_once, read_at_once
from shoal.node.answers import Answer, Done, Gone, Opened, Retry
from shoal.node.frames import frame
from shoal.node.protocol import PART_BYTES, encode_reply
from shoal.node.servers import Server, Stage

VERSIONS = bytes((1, 5, 2, 2, 5, 5))


@pytest.fixture
def listener() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener


def members(port: int, state: NodeState = NodeState.ALIVE) -> bytes:
    """Return the answer of a member that knows one server, at this port."""
    tag = Server("n1.1", port, 1, Stage.MEMBER).encode()
    meta = encode_tags({"shoal": tag}, 5)
    node = Node("n1", ("127.0.0.1", port), meta, VERSIONS, 1, state)
    return encode_push_pull(False, [node], b"")


@contextmanager
def serving(listener: socket.socket, *connections: Sequence[bytes]) -> Iterator[Address]:
    """Answer the requests of some connections, one after the other; each ends with its answers."""

    def serve() -> None:
        for answers in connections:
            connection, _ = listener.accept()
            with connection:
                for answer in answers:
                    connection.recv(1 << 16)
                    connection.sendall(answer)

    with ThreadPoolExecutor(1) as pool:
        served = pool.submit(serve)
        yield listener.getsockname()
        served.result()


def asked(listener: socket.socket, *answers: bytes) -> bytes:
    """Ask for a key while each connection gets one answer."""
    with serving(listener, *([answer] for answer in answers)) as address:
        return read_at_once(address, None, b"get a", stale=False)


def test_the_first_server_answers(listener: socket.socket) -> None:
    answer = encode_reply(1, Done(b"value"))

    assert asked(listener, members(listener.getsockname()[1]), answer) == b"value"


@pytest.mark.parametrize(
    "answer",
    [
        encode_reply(1, Retry("it does not lead", "n2")),
        encode_reply(1, Gone()),
        encode_reply(1, Done(bytes(PART_BYTES + 1)))[: PART_BYTES + 13],
        frame(b"?"),
        b"\xff" * 9,
        b"",
    ],
    ids=["retry", "gone", "part", "malformed", "too long", "nothing"],
)
def test_any_other_answer_is_for_the_long_way(listener: socket.socket, answer: bytes) -> None:
    with pytest.raises(Unusual):
        asked(listener, members(listener.getsockname()[1]), answer)


@pytest.mark.parametrize(
    "answer", [b"", b"HTTP/1.1 400 Bad Request", encode_push_pull(False, [], b""), b"\x02\x80"]
)
def test_a_member_that_knows_no_server_is_for_the_long_way(
    listener: socket.socket, answer: bytes
) -> None:
    with pytest.raises(Unusual):
        asked(listener, answer)


def test_a_server_that_has_failed_is_not_asked(listener: socket.socket) -> None:
    with pytest.raises(Unusual):
        asked(listener, members(1, NodeState.DEAD))


def test_an_address_where_nobody_listens_is_for_the_long_way() -> None:
    with socket.create_server(("127.0.0.1", 0)) as gone:
        address = gone.getsockname()

    with pytest.raises(Unusual):
        read_at_once(address, None, b"get a", stale=True)


# --- changes ---------------------------------------------------------------------------------


def test_a_change_is_made_by_the_leader_that_the_first_server_names(
    listener: socket.socket,
) -> None:
    known = members(listener.getsockname()[1])
    opened, done = encode_reply(1, Opened(7)), encode_reply(2, Done(b"changed"))

    with serving(listener, [known], [encode_reply(1, Retry("?", "n1.1"))], [opened, done]) as at:
        assert change_at_once(at, None, b"put a") == b"changed"


@pytest.mark.parametrize("answer", [Retry("no leader"), Retry("it has gone", "n9.9"), Gone()])
def test_a_change_without_a_session_has_not_begun(listener: socket.socket, answer: Answer) -> None:
    known = members(listener.getsockname()[1])

    with (
        serving(listener, [known], [encode_reply(1, answer)]) as at,
        pytest.raises(Unusual) as raised,
    ):
        change_at_once(at, None, b"put a")
    assert raised.value.begun is None


def test_a_change_whose_answer_is_lost_can_be_repeated(listener: socket.socket) -> None:
    known = members(listener.getsockname()[1])

    with (
        serving(listener, [known], [encode_reply(1, Opened(7)), b""]) as at,
        pytest.raises(Unusual) as raised,
    ):
        change_at_once(at, None, b"put a")
    begun = raised.value.begun
    assert begun is not None
    assert decode_request(begun.entry) == Command(7, begun.serial, 1, b"put a")


def test_a_large_change_is_for_the_long_way() -> None:
    with pytest.raises(Unusual):
        change_at_once(("127.0.0.1", 1), None, bytes(CHANGE_MAX + 1))
