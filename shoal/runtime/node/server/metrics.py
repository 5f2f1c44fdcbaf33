"""The metrics of a server of the replicated store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from raft import LeaderChanged, Role
from shoal.metrics import Distribution, Family, counter, gauge
from shoal.metrics.memory import memory_limit
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.state.replica import STORE
from shoal.runtime.node.state.replicated_store import ReplicatedStore
from shoal.runtime.node.wire.responses import Answer, Done

#: The sizing rule for a server's peak memory: bytes at rest and per key, and copies of the data.
BASE_BYTES: Final = 250_000_000
KEY_BYTES: Final = 1000
COPIES: Final = 5

#: An object's peak memory over its encoded size. Many small items measure 13 to 15.
OBJECT_FACTOR: Final = 20


class Timings:
    """The latency and traffic measurements of one server; times are in seconds.

    Args:
        clock: Returns the current time. The function must be safe to call from any thread.

    Attributes:
        syncs: Time to make entries durable on the local disk.
        commits: Time from a write request to its response, including replication. Only one request
            is measured at a time. One sample is enough, because requests that are committed
            together have about the same latency.
        elections: Time from startup or the loss of a leader until this server learns of a leader.
        request: The ID of the write request that is currently being timed for `commits`, or None.
        sent: Bytes of Raft messages queued for sending, by server ID.
        received: Bytes of Raft messages received, by server ID.
    """

    def __init__(self, clock: Callable[[], float]) -> None:
        now = clock()
        self.syncs = Distribution(clock=clock)
        self.commits = Distribution(clock=clock)
        self.elections = Distribution(clock=clock)
        self.request: int | None = None
        self.sent: Counter[str] = Counter()
        self.received: Counter[str] = Counter()
        self._requested_at = now
        # When the leader was lost; None while there is a leader.
        self._leaderless_since: float | None = now

    def requested(self, request: int, now: float) -> None:
        """Start timing the write with the number `request`, unless another write is being timed."""
        if self.request is None:
            self.request, self._requested_at = request, now

    def answered(self, answer: Answer, now: float) -> None:
        """Stop timing the sampled write request; record its latency if `answer` is `Done`.

        Only one write request is timed at a time; see `requested`.
        """
        self.request = None
        if isinstance(answer, Done):  # otherwise the entry was not committed
            self.commits.observe(now - self._requested_at)

    def leader_changed(self, event: LeaderChanged, now: float) -> None:
        """Measure each period without a known leader, and record its duration in `elections`."""
        if event.leader is None:
            self._leaderless_since = now
        elif self._leaderless_since is not None:
            self.elections.observe(now - self._leaderless_since)
            self._leaderless_since = None


def store_metrics(store: ReplicatedStore, timings: Timings) -> Iterator[Family]:
    """Yield the metrics of a server's Raft instance and replica."""
    raft, status = store.raft.stats, store.raft.status()
    yield gauge(
        "shoal_store_leads", "Whether this server is the leader.", int(status.role is Role.LEADER)
    )
    yield gauge("shoal_store_has_leader", "Whether a leader is known.", int(bool(status.leader)))
    yield gauge("shoal_store_voters", "Number of voters.", len(status.configuration.voters))
    yield gauge("shoal_store_term", "The current Raft term.", status.term)
    yield gauge(
        "shoal_store_applied_index", "Index of the last applied log entry.", status.applied_index
    )
    yield gauge(
        "shoal_store_commit_index", "Index of the last committed log entry.", status.commit_index
    )
    yield gauge("shoal_store_last_index", "Index of the last entry in the log.", status.last_index)
    yield gauge("shoal_store_keys", "Keys in the store.", store.key_count)
    control = store.machine.control
    yield gauge("shoal_store_version", "The store version in force.", store.replica.version)
    yield gauge(
        "shoal_store_halted",
        "Whether this server has stopped at an entry or a version that it does not know.",
        int(store.replica.halted is not None),
    )
    yield gauge(
        "shoal_store_diverged",
        "Whether this server's store differs from that of an agreeing majority.",
        int(status.id in control.diverged.get(STORE, ())),
    )
    yield gauge(
        "shoal_store_disputed",
        "Whether the servers' stores differ and none has a majority.",
        int(STORE in control.disputed),
    )
    sizes = store.sizes
    yield gauge("shoal_store_data_bytes", "Size of the keys and values.", sizes.data)
    yield gauge("shoal_store_quota_bytes", "Quota on the data; 0 if none.", sizes.quota or 0)
    yield gauge("shoal_store_history_bytes", "Size of the history of changes.", sizes.history)
    yield gauge("shoal_store_response_bytes", "Size of the cached responses.", sizes.responses)
    yield gauge("shoal_store_log_bytes", "Size of the Raft log in memory.", sizes.log)
    yield gauge("shoal_store_snapshot_bytes", "Size of the last snapshot.", sizes.snapshot)
    yield from memory_metrics(store)
    yield counter("shoal_store_proposals_total", "Writes proposed as the leader.", raft.proposed)
    yield counter(
        "shoal_store_elections_total", "Elections that this server started.", raft.elections
    )
    yield counter(
        "shoal_store_elections_won_total", "Elections that this server won.", raft.elections_won
    )
    yield _seconds(
        "shoal_store_sync_seconds",
        "Time to write log entries to disk and sync them.",
        timings.syncs,
    )
    yield _seconds(
        "shoal_store_commit_seconds", "Latency of writes on the leader.", timings.commits
    )
    yield _seconds(
        "shoal_store_election_seconds",
        "Time from losing a leader until the next one is known.",
        timings.elections,
    )


def estimate_memory(keys: int, data: int) -> int:
    """Return the peak memory for so many keys, and bytes of keys and values."""
    return BASE_BYTES + KEY_BYTES * keys + COPIES * data


def memory_metrics(store: ReplicatedStore) -> Iterator[Family]:
    """Yield the memory that a server is estimated to need, and what it may use."""
    replica, sizes = store.replica, store.sizes
    objects = replica.objects_size if isinstance(replica, ObjectReplica) else 0
    needed = estimate_memory(store.key_count, sizes.data) + 2 * sizes.history
    needed += OBJECT_FACTOR * objects
    yield gauge("shoal_store_memory_estimate_bytes", "Estimated peak memory.", needed)
    if (limit := memory_limit()) is not None:
        yield gauge("shoal_store_memory_limit_bytes", "Memory that the process may use.", limit)


def _seconds(name: str, help: str, times: Distribution) -> Family:  # noqa: A002  # as in `gauge`
    return Family(name, "histogram", help, tuple(times.histogram()))
