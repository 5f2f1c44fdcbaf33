"""The metrics of a server of the replicated store."""

from __future__ import annotations

from collections.abc import Iterator

from raft import Role
from shoal.metrics import Distribution, Family, counter, gauge
from shoal.node.replicated_store import ReplicatedStore
from shoal.node.timings import Timings


def store_metrics(store: ReplicatedStore, timings: Timings) -> Iterator[Family]:
    """Yield the state of a server's Raft and of its copy of the store."""
    raft, status = store.raft.stats, store.raft.status()
    yield gauge("shoal_store_leads", "Whether this server leads.", int(status.role is Role.LEADER))
    yield gauge("shoal_store_has_leader", "Whether it knows a leader.", int(bool(status.leader)))
    yield gauge("shoal_store_voters", "Servers with a vote.", len(status.configuration.voters))
    yield gauge("shoal_store_term", "The present term.", status.term)
    yield gauge("shoal_store_applied_index", "The last applied entry.", status.applied_index)
    yield gauge("shoal_store_commit_index", "The last committed entry.", status.commit_index)
    yield gauge("shoal_store_last_index", "The last entry in the log.", status.last_index)
    yield gauge("shoal_store_keys", "Keys in the store.", store.replica.store.count(""))
    yield counter("shoal_store_proposals_total", "Writes as the leader.", raft.proposed)
    yield counter("shoal_store_elections_total", "Elections that it began.", raft.elections)
    yield counter("shoal_store_elections_won_total", "Those that it won.", raft.elections_won)
    yield _seconds("shoal_store_sync_seconds", "Writing entries to the disk.", timings.syncs)
    yield _seconds(
        "shoal_store_commit_seconds", "Writes as the leader, until their answer.", timings.commits
    )
    yield _seconds(
        "shoal_store_election_seconds", "From the loss of a leader to the next.", timings.elections
    )


def _seconds(name: str, help: str, times: Distribution) -> Family:  # noqa: A002  # as in `gauge`
    return Family(name, "histogram", help, tuple(times.histogram()))
