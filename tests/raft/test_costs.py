"""The cost of the hot paths, counted in function calls."""

import pytest

from raft import Entries
from raft.codec import decode, encode
from raft.messages import AppendEntries, AppendEntriesResponse
from tests.raft.effort import calls_of
from tests.raft.vocabulary import led

ENTRIES = Entries(9, ((9, 6),), (b"x",))


@pytest.mark.parametrize(
    ("message", "calls_max"),
    [
        (AppendEntries("a", "b", 6, 8, 6, ENTRIES, 7, "cluster"), 37),
        (AppendEntriesResponse("b", "a", 6, False, 9, cluster_id="cluster"), 15),
    ],
)
def test_encoding_and_decoding_a_replication_message_takes_few_calls(message, calls_max):
    assert calls_of(lambda: decode(encode(message))) <= calls_max


def test_an_idle_follower_needs_few_calls_to_check_its_timers():
    follower = led("a", "b", "c")["b"]

    def check_timers():
        follower.handle_timeout(0.001)
        assert follower.poll() is None
        assert follower.next_timeout() > 0.001

    assert calls_of(check_timers) <= 15
