"""The encoding of requests: invalid bytes are always rejected."""

from __future__ import annotations

import copy

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from raft.sessions import Close, Command, Register, Request, decode_request, encode_request


@pytest.mark.parametrize(
    "request_", [Register(), Close(9), Command(9, 2, 1, b""), Command(1, 2**63 - 1, 5, b"x")]
)
def test_a_request_round_trips(request_: Request) -> None:
    assert decode_request(encode_request(request_)) == request_


@pytest.mark.parametrize(
    "elements",
    [
        None,
        [],
        [2, 0],
        [1, 3],
        [1, 0, 0],
        [1, 1],
        [1, 1, "9"],
        [1, 2, 9, 1, 1],
        [1, 2, 9, 1, 1, "text"],
        [1, 2, 9, 1, 2, b""],
        [1, 2, 9, 0, 0, b""],
        [1, 2, 0, 1, 1, b""],
        [1, 2, 9, 2**63, 1, b""],
        [1, 2, 9, 1, 1, b"", 0],
        {},
    ],
)
def test_an_invalid_request_is_rejected(elements: object) -> None:
    with pytest.raises(ValueError, match="not a request"):
        decode_request(msgpack.packb(elements))


@given(st.binary(max_size=40))
def test_any_bytes_are_a_request_or_refused(data: bytes) -> None:
    try:
        request = decode_request(data)
    except ValueError:
        return

    assert decode_request(encode_request(request)) == request


#: What a client may write into the log instead of a request, each wrong in another way.
STRANGE = {
    "nothing": b"",
    "no msgpack": b"\xc1",
    "two values": b"\xc0\xc0",
    "nested as deep as it goes": b"\x91" * 1010 + b"\xc0",
    "deeper than msgpack goes": b"\x91" * 5000,
    "text that is not UTF-8": b"\xa1\xff",
    "a map of a list": b"\x81\x90\x00",
    "a newer version": msgpack.packb((2, 0)),
    "numbers out of order": msgpack.packb((1, 2, 9, 1, 2, b"")),
    "a nested session": b"\x93\x01\x01" + b"\x91" * 1000 + b"\xc0",
}


@pytest.mark.parametrize("data", STRANGE.values(), ids=STRANGE)
def test_every_malformed_request_is_refused_by_the_same_text(data: bytes) -> None:
    """The text is an entry's result, so replicas could differ if it depended on the bytes."""
    with pytest.raises(ValueError, match=r"^not a request of version 1$"):
        decode_request(data)


def test_requests_are_values_that_never_change() -> None:
    command = Command(7, 2, 1, b"x")
    assert {command, Command(7, 2, 1, b"x"), Command(7, 2, 1, b"y"), Close(7)} == {
        command,
        copy.deepcopy(Command(7, 2, 1, b"y")),
        Close(7),
    }
    assert Register() == Register() != ()
    assert repr(command) == "Command(session=7, serial=2, acknowledged=1, payload=b'x')"
    with pytest.raises(AttributeError, match="'serial'"):
        command.serial = 3
