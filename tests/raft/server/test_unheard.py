"""A follower learns from the heartbeats that its acknowledgements do not reach the leader."""

from zlib import crc32

import pytest

from raft.messages import AppendEntries, Heartbeat, InstallSnapshot
from tests.raft.vocabulary import drain, entries, led, machine, voters


def beat(server, start, seconds, match, term=1):
    """Deliver ten heartbeats a second, and return the time that the server has counted."""
    for step in range(round(10 * seconds) + 1):
        server.receive(Heartbeat("a", "b", term, 1, match), start + step / 10)
        drain(server)
    return server._unheard_for


def test_a_follower_that_cannot_send_notices_it_from_the_next_write_until_it_is_heard():
    servers = led()
    servers.cut = {("b", "a")}
    servers.advance(3)
    assert servers["b"]._unheard_for == 0

    servers["a"].propose(b"x", servers.now)
    servers.deliver()
    servers.advance(6)
    assert [servers[name]._unheard_for for name in "abc"] == pytest.approx([0, 6, 0], abs=0.25)

    servers.heal()
    servers.advance(1)
    assert servers["b"]._unheard_for == 0


@pytest.mark.parametrize(("match", "term", "seconds"), [(1, 1, 4), (2, 1, 1), (1, 2, 1), (3, 1, 0)])
def test_progress_or_a_new_term_starts_the_count_again(match, term, seconds):
    server = machine(terms=[1, 1])
    beat(server, 0, 3, match=1)

    assert beat(server, 3, 1, match, term) == pytest.approx(seconds)


def test_a_pause_counts_for_two_heartbeat_intervals():
    server = machine(terms=[1])
    beat(server, 0, 1, match=1)

    assert beat(server, 60, 1, match=1) == pytest.approx(2.2)


def test_entries_that_are_not_on_disk_do_not_count():
    server = machine()
    server.receive(AppendEntries("a", "b", 1, 1, 1, entries(1, first=2)), 0.0)

    assert (beat(server, 0, 3, match=1), server.last_index) == (0, 2)


def test_only_a_new_chunk_of_a_snapshot_is_progress():
    server = machine(terms=[1])
    chunk = InstallSnapshot(
        to="a",
        source="b",
        term=1,
        index=9,
        index_term=1,
        configuration=voters("a", "b"),
        configuration_index=5,
        size=5,
        checksum=crc32(b"state"),
        offset=0,
        chunk=b"st",
    )
    for start, seconds in (0, 0), (3, 3):
        beat(server, start, 3, match=1)
        server.receive(chunk, start + 3)

        assert server._unheard_for == pytest.approx(seconds)


def test_the_count_ends_with_the_leader():
    server = machine(terms=[1])
    assert beat(server, 0, 3, match=1)

    server.forget_leader(3.0)

    assert server._unheard_for == 0
