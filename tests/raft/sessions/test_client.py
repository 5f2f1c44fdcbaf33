"""The client side of a session: what it proposes, and when it retries."""

from __future__ import annotations

import pytest

from raft.sessions import ClientSession, Command, SessionFull, decode_request


def test_a_client_may_have_commands_in_flight_together() -> None:
    session = ClientSession(5)
    serials = [session.command(b"x")[0] for _ in range(3)]

    session.answered(2)

    assert serials == [1, 2, 3]
    assert session.outstanding == (1, 3)
    assert decode_request(session.again(3)) == Command(5, 3, 1, b"x")


def test_a_client_acknowledges_the_responses_that_it_has_received() -> None:
    session = ClientSession(5)
    for _ in range(3):
        session.command(b"x")
    for serial in (1, 2, 2):
        session.answered(serial)

    assert decode_request(session.again(3)) == Command(5, 3, 3, b"x")
    session.answered(3)
    assert decode_request(session.command(b"y")[1]) == Command(5, 4, 4, b"y")


def test_a_client_waits_for_the_oldest_command() -> None:
    session = ClientSession(5, outstanding_max=2)
    session.command(b"x")
    session.command(b"y")
    session.answered(2)

    with pytest.raises(SessionFull, match="command 1 is still in flight") as full:
        session.command(b"z")
    assert full.value.oldest == 1
    assert session.is_full
    session.answered(1)
    assert not session.is_full
    assert session.command(b"z")[0] == 3


def test_only_commands_in_flight_are_proposed_again() -> None:
    with pytest.raises(ValueError, match="command 1 is not in flight"):
        ClientSession(5).again(1)


@pytest.mark.parametrize(("id_", "limit"), [(0, 1), (1, 0)])
def test_a_session_has_an_id_and_a_limit(id_: int, limit: int) -> None:
    with pytest.raises(ValueError, match="id and outstanding_max must be at least 1"):
        ClientSession(id_, outstanding_max=limit)


def test_a_session_may_have_one_command_in_flight() -> None:
    session = ClientSession(1, outstanding_max=1)
    session.command(b"x")

    with pytest.raises(SessionFull):
        session.command(b"y")


def test_a_serial_that_the_session_has_not_issued_is_rejected() -> None:
    session = ClientSession(5)
    serial, _ = session.command(b"a")

    with pytest.raises(ValueError, match="has not issued the serial number 2"):
        session.answered(serial + 1)
