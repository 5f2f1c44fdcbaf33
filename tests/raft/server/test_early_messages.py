"""Reordered messages are buffered, within limits on their age and number."""

from __future__ import annotations

import pytest

from raft import Config, Raft, Role, SendMessage
from raft.messages import AppendEntries, AppendEntriesResponse, RequestVote, TimeoutNow
from raft.testing import Cluster
from tests.raft.vocabulary import drain, entries, machine, of, persist_all, sent

PLAIN = Config(pre_vote=False, check_quorum=False, inflight_messages_max=3)


def follower(config: Config = PLAIN) -> Raft:
    """Return a follower with two entries that match the log of its term 2 leader."""
    server = machine("a", terms=[2], config=config)
    server.receive(AppendEntries("a", "b", 2, 2, 2), 0.0)
    drain(server)
    return server


def append(first: int, *, term: int = 2) -> AppendEntries:
    """Return the leader's message with the entry at `first`."""
    return AppendEntries("a", "b", term, first - 1, 2, entries(term, first=first), first)


def answers(server: Raft, now: float = 0.0) -> list[tuple[bool, int]]:
    """Return a server's responses: whether each is a rejection, and its index."""
    found = of(AppendEntriesResponse, sent(persist_all(server, now)))
    return [(message.rejected, message.index) for message in found]


def test_out_of_order_entries_are_appended_once_the_gap_is_filled() -> None:
    server = follower()

    for first in (5, 4):
        server.receive(append(first), 0.0)
        assert answers(server) == []
    server.receive(append(3), 0.0)

    assert server.last_index == 5
    assert answers(server)[-1] == (False, 5)
    assert server.commit_index == 5


def test_a_gap_that_stays_is_reported_once_a_heartbeat_interval() -> None:
    server = follower()
    server.receive(append(5), 1.0)

    told = []
    for now in (1.05, 1.1, 1.15, 1.25):
        server.receive(append(6), now)
        told.append((now, answers(server, now)))

    assert told == [(1.05, []), (1.1, [(True, 5)]), (1.15, []), (1.25, [(True, 5)])]


def test_a_probe_without_entries_is_rejected_immediately() -> None:
    server = follower()

    server.receive(AppendEntries("a", "b", 2, 4, 2), 0.0)

    assert answers(server) == [(True, 4)]


def test_entries_that_conflict_with_the_local_log_are_rejected_immediately() -> None:
    """Our last entry is not the leader's, and what is to replace it was overtaken."""
    server = machine("a", terms=[1], term=2, config=PLAIN)
    server.receive(AppendEntries("a", "b", 2, 1, 1), 0.0)
    persist_all(server)

    server.receive(append(3), 0.0)

    assert answers(server) == [(True, 2)]


def test_a_newly_started_server_reports_its_last_index_immediately() -> None:
    server = machine("a", terms=[2], config=PLAIN)

    server.receive(append(5), 0.0)

    assert answers(server) == [(True, 4)]


def test_a_new_leader_learns_immediately_where_the_logs_match() -> None:
    server = follower()

    server.receive(append(5, term=3), 0.0)

    assert answers(server) == [(True, 4)]


@pytest.mark.parametrize(
    "config",
    [PLAIN, Config(inflight_size_max=9, append_size_max=9)],
    ids=["messages", "bytes"],
)
def test_buffered_early_messages_are_bounded_by_the_inflight_limit(config: Config) -> None:
    server = follower(config)

    for first in (4, 5, 6, 6, 7):
        server.receive(append(first), 0.0)

    assert answers(server) == [(True, 6)]


def test_processed_early_messages_free_their_buffer_space() -> None:
    server = follower(Config(inflight_size_max=9, append_size_max=9))

    for first in range(3, 23, 2):
        server.receive(append(first + 1), 0.0)
        server.receive(append(first), 0.0)

    assert server.last_index == 22
    assert not any(refused for refused, _ in answers(server))


def test_a_former_leaders_early_messages_are_not_attributed_to_the_new_leader() -> None:
    server = follower()
    server.receive(append(4), 0.0)
    server.receive(TimeoutNow("a", "c", 3, 5), 0.0)

    server.receive(AppendEntries("a", "c", 3, 2, 2, entries(2, first=3)), 0.0)

    assert (server.last_index, server.leader) == (3, "c")


def test_a_former_leaders_early_messages_are_discarded() -> None:
    server = follower()
    server.receive(append(4), 0.0)

    server.receive(AppendEntries("a", "c", 3, 2, 2, entries(3, first=3)), 0.0)
    server.receive(AppendEntries("a", "c", 3, 4, 3, entries(3, first=5)), 0.0)

    assert answers(server) == [(False, 3)]
    assert server.last_index == 3


def test_a_transferee_waits_for_entries_that_were_overtaken() -> None:
    server = follower()

    server.receive(TimeoutNow("a", "b", 2, 4), 0.0)
    server.receive(append(4), 0.0)
    early = server.role
    server.receive(append(3), 0.0)

    assert (early, server.role) == (Role.FOLLOWER, Role.CANDIDATE)
    [request, _] = of(RequestVote, sent(persist_all(server)))
    assert (request.last_index, request.transfer) == (4, True)


def test_reordering_does_not_change_the_number_of_messages_needed(seed: int) -> None:
    def messages(*, fifo: bool) -> int:
        """Return how many messages with entries a follower needs that was away."""
        sent_to: list[str] = []

        def note(_: str, output: object) -> None:
            if isinstance(output, SendMessage) and isinstance(output.message, AppendEntries):
                sent_to.append(output.to)

        cluster = Cluster(
            seed=seed,
            config=Config(append_entries_max=20, trailing_entries=10_000),
            fifo=fifo,
            latency=(0.0005, 0.0015),
            check=False,
            on_output=note,
        )
        cluster.start(3)
        leader = cluster.elect()
        away = next(name for name in cluster.names if name != leader)
        cluster.crash(away)
        cluster.propose(*[b"x"] * 2000)
        cluster.run(0.2)
        cluster.restart(away)
        sent_to.clear()
        last = cluster.machine(leader).commit_index
        assert cluster.run_until(lambda: cluster.machine(away).commit_index >= last, 5.0)
        return sent_to.count(away)

    assert messages(fifo=False) <= 1.2 * messages(fifo=True)
