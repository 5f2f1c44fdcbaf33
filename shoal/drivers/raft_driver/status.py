"""A server's status, its problems, and both as metrics."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from attrs import frozen

from shoal.drivers.raft_driver.runner import Runner
from shoal.metrics.families import Family, counter, gauge

#: Election timeouts after which a silent peer or a running job is a problem.
_PROBLEM_AFTER: Final = 5


@frozen(kw_only=True)
class ServerStatus:
    """One server's view of its cluster. `attrs.asdict` turns it into values that JSON can encode.

    Attributes:
        name: This server's name.
        id: Its Raft ID, which differs from the name under discovery.
        role: "follower", "pre-candidate", "candidate" or "leader".
        leader: The leader's name, or None if no leader is known.
        term: The current term.
        voters: The voters' names.
        learners: The learners' names.
        last_index: The index of the last log entry.
        durable_index: The last index that is on this server's disk.
        commit_index: The last index that is known to be committed.
        applied_index: The last index that the application has applied.
        snapshot_index: The last index that the latest snapshot covers, or 0.
        version: The application's version in force.
        lag: On the leader, the number of entries that each other member lacks, by name.
        is_ready: Whether the server is ready; see `RaftDriver.ready`.
        problems: The conditions that an operator should correct.
    """

    name: str
    id: str
    role: str
    leader: str | None
    term: int
    voters: tuple[str, ...]
    learners: tuple[str, ...]
    last_index: int
    durable_index: int
    commit_index: int
    applied_index: int
    snapshot_index: int
    version: int
    lag: dict[str, int]
    is_ready: bool
    problems: tuple[str, ...]


def status_of(runner: Runner, *, is_ready: bool) -> ServerStatus:
    machine, name_of = runner.machine, runner.name_of
    raft, lag = machine.raft.status(), dict[str, int]()
    for peer in raft.peers:  # A name has two IDs while a lost disk is being replaced.
        name = name_of(peer.id)
        lag[name] = max(lag.get(name, 0), raft.last_index - peer.match)
    return ServerStatus(
        name=name_of(raft.id),
        id=raft.id,
        role=raft.role.value,
        leader=raft.leader and name_of(raft.leader),
        term=raft.term,
        voters=tuple(map(name_of, raft.configuration.all_voters)),
        learners=tuple(map(name_of, raft.configuration.learners)),
        last_index=raft.last_index,
        durable_index=raft.durable_index,
        commit_index=raft.commit_index,
        applied_index=machine.applied_index,
        snapshot_index=raft.snapshot_index,
        version=machine.control.version(runner.applier.name),
        lag=lag,
        is_ready=is_ready,
        problems=(
            *filter(None, [machine.problem]),
            *(runner.discovery.problems if runner.discovery else ()),
            *stalls(runner),
        ),
    )


def stalls(runner: Runner) -> Iterator[str]:
    """Yield the problems that no event reports. A text stays the same while its problem lasts."""
    raft = runner.machine.raft
    limit = _PROBLEM_AFTER * raft.config.election_timeout
    for worker, what in (runner.disk, "the storage"), (runner.worker, "the application"):
        if (since := worker.busy_since) is not None and time.monotonic() - since > limit:
            yield f"a call of {what} has not returned for over {limit:g} s"
    for peer in () if raft.is_quiescent else raft.status().peers:
        if peer.silent_for > limit and runner.discovery is None:  # which says more
            yield f"{peer.id!r} has not responded for over {limit:g} s"
        elif peer.stalled_for > limit and "rejected" in peer.waiting_for:
            yield f"{peer.id!r} cannot catch up: {peer.waiting_for}"


def families(runner: Runner, status: ServerStatus) -> Iterator[Family]:
    """Yield the metrics of a server."""
    stats = runner.machine.raft.stats
    for name, text, value in (
        ("ready", "Whether this server is ready.", status.is_ready),
        ("problems", "Conditions that an operator should correct.", len(status.problems)),
        ("leads", "Whether this server is the leader.", status.role == "leader"),
        ("has_leader", "Whether a leader is known.", status.leader is not None),
        ("term", "The current term.", status.term),
        ("voters", "Number of voters.", len(status.voters)),
        ("learners", "Number of learners.", len(status.learners)),
        ("last_index", "Index of the last log entry.", status.last_index),
        ("durable_index", "Index of the last entry on disk.", status.durable_index),
        ("commit_index", "Index of the last committed entry.", status.commit_index),
        ("applied_index", "Index of the last applied entry.", status.applied_index),
        ("snapshot_index", "Last index of the latest snapshot.", status.snapshot_index),
        ("version", "The application's version in force.", status.version),
        ("pending_requests", "Requests without an outcome.", runner.pending),
    ):
        yield gauge(f"shoal_raft_{name}", text, int(value))
    yield gauge("shoal_raft_lag", "Entries that a member lacks, on the leader.", status.lag, "peer")
    yield counter("shoal_raft_proposals_total", "Entries proposed as the leader.", stats.proposed)
    yield counter("shoal_raft_elections_total", "Elections started.", stats.elections)
    yield counter("shoal_raft_rejected_total", "Messages rejected.", stats.rejected, "reason")
    yield counter("shoal_raft_failures_total", "Requests that failed.", runner.failures, "code")
    yield Family(
        "shoal_raft_sync_seconds",
        "histogram",
        "Time to write log entries and sync them.",
        tuple(runner.syncs.histogram()),
    )
