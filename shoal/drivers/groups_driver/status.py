"""A host's status, its problems and its readiness."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Final

from attrs import frozen

from raft import Config
from raft.groups.identity import host_of, rank
from raft.statemachine import FailureCode
from raft.statemachine.reasons import AWAITS_COMPARISON, ROLL_BACK
from shoal.drivers.groups_driver.runner import Replica, Runner, lacks_quorum
from shoal.drivers.raft_common.errors import RequestError

_STALLED_AFTER: Final = 5  # election timeouts


@frozen(kw_only=True)
class GroupStatus:
    """One replica's view of its group.

    Attributes:
        generation: As passed to `GroupsDriver.create`.
        leader: The leader's host, or None if no leader is known.
        term: The current term.
        hosts: The hosts of the voters that are not `missing`.
        missing: The hosts that do not run their replicas, with the reasons. Ask the leader.
        last_index: The index of the last log entry.
        last_term: Its term. The highest `(last_term, last_index)` marks the most up-to-date log.
        applied_index: The last index that the application has applied.
        snapshot_index: The index of the latest snapshot, or 0.
        version: The application's version in force.
        versions_held: Whether `GroupsDriver.hold_versions` keeps newer versions from activating.
    """

    generation: int
    leader: str | None
    term: int
    hosts: tuple[str, ...]
    missing: dict[str, str]
    last_index: int
    last_term: int
    applied_index: int
    snapshot_index: int
    version: int
    versions_held: bool


@frozen(kw_only=True)
class HostStatus:
    """One host's view of its groups. `attrs.asdict` turns it into values that JSON can encode.

    Attributes:
        name: This host's name.
        groups: The groups whose replicas run on this host.
        failed: The groups whose replicas on this host have failed, with the causes and generations.
        unreachable: The hosts that share a group with this one, and send no heartbeats.
        pending: The number of commands and reads without an outcome.
        refusals: The number of requests that have failed with `BUSY`.
        is_ready: Whether the host is ready; see `GroupsDriver.ready`.
        problems: The conditions that an operator should correct.
    """

    name: str
    groups: dict[str, GroupStatus]
    failed: dict[str, str]
    unreachable: tuple[str, ...]
    pending: int
    refusals: int
    is_ready: bool
    problems: tuple[str, ...]


def status_of(runner: Runner, config: Config, *, is_ready: bool) -> HostStatus:
    names = sorted(runner.replicas) if runner.is_running else []
    return HostStatus(
        name=runner.name,
        groups={name: _group_status(runner, runner.replicas[name]) for name in names},
        failed=_failed(runner),
        unreachable=tuple(runner.peers.down),
        pending=len(runner.pending),
        refusals=runner.refusals,
        is_ready=is_ready,
        problems=tuple(_problems(runner, config)),
    )


def _failed(runner: Runner) -> dict[str, str]:
    stopped = runner.groups._replicas.stopped  # noqa: SLF001
    return {
        name: f"{error!r} (generation {rank(stopped[name].id)[0]})"
        for name, error in runner.groups.failed.items()
    }


def _group_status(runner: Runner, replica: Replica) -> GroupStatus:
    machine, raft = replica.machine, replica.raft
    return GroupStatus(
        generation=rank(replica.id)[0],
        leader=runner.groups.leader(replica.name),
        term=raft.term,
        hosts=tuple(runner.groups.hosts(replica.name)),
        missing=runner.groups.missing(replica.name),
        last_index=raft.last_index,
        last_term=raft.term_at(raft.last_index) or 0,
        applied_index=machine.applied_index,
        snapshot_index=raft.snapshot.index if raft.snapshot else 0,
        version=machine.version,
        versions_held=machine.control.is_held,
    )


def _problems(runner: Runner, config: Config) -> Iterator[str]:
    if runner.is_stopped:
        yield runner.stop_error().reason
        return
    yield from host_problems(runner, config)
    for name, cause in _failed(runner).items():
        yield f"group {name!r}: this host's replica has failed: {cause}"
    for name, replica in runner.replicas.items():
        if replica.machine.problem:
            yield f"group {name!r}: {replica.machine.problem}"
    yield from group_problems(runner)


def host_problems(runner: Runner, config: Config) -> Iterator[str]:
    if stall := disk_stall(runner, config):
        yield stall
    for host in runner.peers.down:
        yield f"the host {host!r} does not respond"


def disk_stall(runner: Runner, config: Config) -> str:
    since, limit = runner.disk.busy_since, _STALLED_AFTER * config.election_timeout
    if since is None or time.monotonic() - since <= limit:
        return ""
    return f"a call of the storage has not returned for over {limit:g} s"


def group_problems(runner: Runner) -> Iterator[str]:
    """Yield the problems that no event keeps reporting. Each text lasts as long as its cause."""
    for name, replica in runner.replicas.items():
        for problem in _replica_problems(replica):
            yield f"group {name!r}: {problem}"
    if any(map(_is_held_back, runner.replicas.values())):
        yield "a version is held back: call `hold_versions(False)` when the rollout has ended"


def _replica_problems(replica: Replica) -> Iterator[str]:
    machine = replica.machine
    control, name = machine.control, machine.applier.name
    for server, reason in replica.missing.items():
        yield f"the replica on {host_of(server)!r} is missing, because {reason}"
    if replica.raft.regressed:
        yield "this host's replica has lost entries, and does not vote"
    if machine.snapshot_error is not None:
        yield f"could not take a snapshot, and keeps the log: {machine.snapshot_error!r}"
    if index := control.disputed.get(name):
        yield f"the replicas differ at index {index}, and no state has a majority: {ROLL_BACK}"
    if machine.digest_comparison.has_failed and not machine.problem:
        yield machine.digest_comparison.problem


def _is_held_back(replica: Replica) -> bool:
    machine, members = replica.machine, replica.raft.configuration.members
    return machine.control.is_held and all(
        machine.control.range_of(each, machine.applier.name)[1] > machine.version
        for each in members
    )


def why_not_ready(runner: Runner) -> str:
    for name, replica in runner.replicas.items():
        machine, raft = replica.machine, replica.raft
        reason = machine.problem
        if not reason and raft.id in raft.configuration.all_voters and not lacks_quorum(replica):
            if raft.leader is None:
                reason = "no leader is known"
            elif not machine.has_caught_up:
                reason = "the application has not caught up"
            else:
                reason = machine.readiness_problem
        if reason:
            return f"group {name!r}: {reason}"
    return ""


def check_replicas(runner: Runner) -> None:
    """Raise `RequestError` if a replica has halted or diverged."""
    for name, replica in runner.replicas.items():
        failure, comparison = replica.machine.failure, replica.machine.digest_comparison
        if failure and failure is not AWAITS_COMPARISON:
            raise RequestError(f"group {name!r}: {failure.reason}", failure.code)
        if comparison.has_failed:
            raise RequestError(f"group {name!r}: {comparison.problem}", FailureCode.DIVERGED)
