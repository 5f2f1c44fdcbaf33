"""The cost of writing snapshots: the bytes written, and the delay for clients."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from kvstore.codec.codec import encode_command
from kvstore.commands import Put
from shoal.runtime.node.state.pacing import SHARE
from shoal.runtime.node.state.replica import Replica
from tests.support.single_server import Alone

#: The seconds that a piece of a snapshot takes.
PIECE_TIME = 0.01


class Clocked(Replica):
    """A state whose snapshots take a while: each piece moves the server's clock.

    Attributes:
        alone: The server; set it.
        piece_size: The bytes of a piece.
        written: The bytes of all snapshots.
        seconds: The time that they took.
    """

    alone: Alone

    def __init__(self, piece_size: int) -> None:
        super().__init__()
        self.piece_size = piece_size
        self.written, self.seconds = 0, 0.0

    def snapshot_pieces(self) -> Iterator[bytes]:
        whole = b"".join(super().snapshot_pieces())
        for at in range(0, len(whole), self.piece_size):
            self.alone.now += PIECE_TIME
            self.seconds += PIECE_TIME
            piece = whole[at : at + self.piece_size]
            self.written += len(piece)
            yield piece


def filled(keys: int, *, piece_size: int) -> tuple[Alone, Clocked]:
    """Return a server that was given some keys, one a millisecond, and its state."""
    replica = Clocked(piece_size)
    replica.alone = alone = Alone(compact_every=10, replica=replica, trailing_entries=0)
    alone.led()
    session = alone.session()
    for number in range(keys):
        serial, request = session.command(encode_command(Put(f"key-{number}", bytes(100))))
        alone.execute(request)
        session.answered(serial)
        alone.now += 0.001
    return alone, replica


@pytest.mark.slow
def test_ten_times_as_many_keys_write_ten_times_as_many_bytes_of_snapshots() -> None:
    (_, small), (_, large) = filled(300, piece_size=1 << 30), filled(3000, piece_size=1 << 30)

    assert 0 < large.written <= 15 * small.written


@pytest.mark.slow
def test_a_snapshot_leaves_most_of_the_time_to_writes() -> None:
    alone, replica = filled(2000, piece_size=1000)

    assert replica.seconds > 10 * PIECE_TIME
    assert replica.seconds <= alone.now / SHARE + PIECE_TIME


def test_a_snapshot_is_completed_by_the_timer_alone() -> None:
    alone, _ = filled(200, piece_size=1000)
    before = alone.machine.raft.snapshot

    while alone.machine.raft.snapshot is before:
        due = alone.machine.next_timeout()
        assert due is not None
        assert due < 10
        alone.now = max(alone.now, due)
        alone.machine.handle_timeout(alone.now)
        alone.drain()
