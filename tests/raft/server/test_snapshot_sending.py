"""Sending a snapshot: chunks, windows, resumption."""

from __future__ import annotations

from raft import Config, Snapshot
from raft.server.snapshot_sending import SnapshotSending
from raft.server.window import Window
from tests.raft.vocabulary import voters

CONFIG = Config(snapshot_chunk_size=10, snapshot_chunks_max=3)
SNAPSHOT = Snapshot(9, 3, voters("a"), 1, memoryview(bytes(range(95))))


def sending(*, is_witness: bool = False) -> SnapshotSending:
    return SnapshotSending(SNAPSHOT, CONFIG, Window(), is_witness=is_witness)


def offsets(state: SnapshotSending, now: float = 0.0) -> list[int]:
    """Return the offsets of all chunks that may be sent now."""
    found = []
    while (message := state.next_chunk("b", "a", 3, now)) is not None:
        assert message.chunk == bytes(SNAPSHOT.data[message.offset : message.offset + 10])
        found.append(message.offset)
    return found


def test_the_first_chunk_goes_alone_and_then_a_few_at_a_time() -> None:
    state = sending()

    assert offsets(state) == [0]
    assert state.acknowledged(10, 0.0)
    assert offsets(state) == [10, 20, 30]
    assert state.acknowledged(30, 0.0)
    assert offsets(state) == [40, 50]


def test_sending_resumes_at_the_receivers_offset() -> None:
    state = sending()
    offsets(state)

    state.acknowledged(70, 0.0)

    assert offsets(state) == [70, 80, 90]
    state.acknowledged(95, 0.0)
    assert offsets(state) == []


def test_only_the_lost_chunk_is_sent_again() -> None:
    state = sending()
    offsets(state)
    state.acknowledged(10, 0.1)
    offsets(state, 0.1)

    assert not state.acknowledged(10, 0.2)
    assert state.retry(0.3)
    assert offsets(state, 0.3) == [10]
    assert not state.acknowledged(10, 0.4)


def test_answers_that_overtake_each_other_do_not_multiply_chunks() -> None:
    state = sending()
    offsets(state)
    state.acknowledged(10, 0.1)
    offsets(state, 0.1)
    state.acknowledged(30, 0.2)

    assert not any(state.acknowledged(offset, 0.2) for offset in (10, 20, 10, 20))
    assert offsets(state, 0.2) == [40, 50]


def test_a_receiver_that_crashed_starts_over() -> None:
    state = sending()
    offsets(state)
    state.acknowledged(50, 0.0)
    offsets(state)

    assert state.acknowledged(0, 0.0)

    assert offsets(state) == [0]


def test_retries_back_off() -> None:
    state = sending()
    offsets(state)

    resent = [now for now in range(16) if state.retry(now) and offsets(state, now) == [0]]

    assert resent == [1, 3, 7, 11, 15]


def test_a_witness_that_is_silent_is_sent_a_snapshot_without_data_again() -> None:
    state = sending(is_witness=True)

    found = []
    for now in (0.0, 2.0):
        while (message := state.next_chunk("b", "a", 3, now)) is not None:
            found.append((message.index, message.chunk))
        assert state.retry(now + 2.0)

    assert found == [(9, b"")] * 2


def test_an_out_of_range_offset_is_ignored() -> None:
    state = sending()

    assert not state.acknowledged(96, 0.0)
    assert not state.acknowledged(-1, 0.0)


def test_a_witness_gets_no_contents() -> None:
    state = sending(is_witness=True)

    message = state.next_chunk("b", "a", 3, 0.0)

    assert message is not None
    assert (message.size, message.checksum, message.chunk) == (0, 0, b"")
    assert offsets(state) == []


def test_a_resend_that_is_still_due_does_not_back_off_again() -> None:
    state = sending()
    offsets(state)

    assert state.retry(1.0)
    assert state.retry(2.0)

    assert offsets(state, 2.0) == [0]
    assert state.retry(4.0)


def test_a_late_response_undoes_starting_over() -> None:
    state = sending()
    offsets(state)
    state.acknowledged(50, 0.0)
    offsets(state)
    state.acknowledged(0, 0.0)

    assert state.acknowledged(60, 0.0)

    assert offsets(state) == [60, 70, 80]
