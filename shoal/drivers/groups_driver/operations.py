"""The procedures of a host that take several steps."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from logging import ERROR, WARNING
from typing import Final

from raft import Config
from raft.groups.identity import host_of
from raft.statemachine import FailureCode
from raft.statemachine.extended import required_version
from shoal.drivers.groups_driver.replica import ReplicaMachine
from shoal.drivers.groups_driver.runner import Replica, Runner
from shoal.drivers.groups_driver.status import problems_by_cause
from shoal.drivers.raft_common.errors import RequestError
from shoal.drivers.raft_common.extensions import await_version
from shoal.drivers.raft_common.transfers import transfer_to

#: Election timeouts after which a host logs why it is not ready.
_REPORT_AFTER: Final = 10
#: Groups whose hold changes at the same time. Their reads count as pending requests.
_HOLDS_MAX: Final = 64


async def _attempts(seconds: float, pause: float) -> AsyncIterator[None]:
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    yield
    while now() < deadline:
        await asyncio.sleep(pause)
        yield


@asynccontextmanager
async def slot(slots: asyncio.Semaphore, seconds: float) -> AsyncIterator[None]:
    """Hold a slot until the block ends, or for `seconds`, so that a stuck block stops no other."""
    await slots.acquire()
    with ExitStack() as stack:
        stack.callback(slots.release)
        stack.callback(asyncio.get_running_loop().call_later(seconds, stack.close).cancel)
        yield


async def supervise(runner: Runner, config: Config) -> None:
    """Repeat the snapshots that have failed, and log what no event reports."""
    ready_at, log, monitor = runner.now(), runner.log, runner.monitor
    try:
        while runner.is_running:
            now = runner.now()
            _retry_snapshots(runner, now)
            log.problems(problems_by_cause(runner, config))
            if not (reason := monitor.why_not_ready()):
                ready_at = now
            elif now - ready_at > _REPORT_AFTER * config.election_timeout:
                log.recurring("ready", f"not ready: {reason}", now)
            step, runner.longest_step = runner.longest_step, 0.0
            if step > config.election_timeout / 2:
                advice = "if single commands or snapshots are slow, use `RaftDriver`"
                advice += "; if elections repeat, raise `election_timeout`"
                log.recurring(
                    "step", f"the groups blocked the loop for {step:.2f} s: {advice}", now
                )
            # Just after the monitor's sample, few groups have changed and must be judged again.
            await asyncio.sleep(
                max(0.0, monitor.due - runner.now()) + config.heartbeat_interval / 10
            )
    except Exception as error:  # noqa: BLE001
        runner.fail(error)
    finally:
        monitor.stop()


def _retry_snapshots(runner: Runner, now: float) -> None:
    for name in runner.monitor.group_problems():
        machine = runner.replicas[name].machine
        if machine.snapshot_error is not None and now >= machine.retry_at:
            runner.touch(name).retry_snapshot(now)


async def await_extension(runner: Runner, group: str, data: bytes) -> None:
    async def in_force() -> int:
        return (await runner.catch_up(group)).version

    machine = runner.replica(group).machine
    if (version := required_version(machine.application, data)) > max(1, machine.version):
        await await_version(version, in_force, machine.raft.config, repr(group))


async def transfer(runner: Runner, group: str, host: str) -> None:
    machine = await runner.catch_up(group)
    voters = {host_of(voter): voter for voter in machine.raft.configuration.voters}
    if host not in voters:
        raise ValueError(f"{host!r} is not among the hosts of {group!r}, {sorted(voters)}")
    await transfer_to(
        voters[host],
        lambda: runner.replica(group).machine,
        lambda: runner.touch(group).transfer(voters[host], runner.now()),
        f"{host!r} has not become the leader of {group!r}",
    )


async def hold_versions(runner: Runner, held: bool) -> None:
    names, errors = iter(list(runner.replicas)), dict[str, RequestError]()
    skipped = list(runner.groups.failed)

    async def work() -> None:
        for name in names:
            try:
                await _hold(runner, name, held)
            except RequestError as error:
                replica = runner.replicas.get(name)
                if replica is None or replica.machine.problem or runner.groups.lacks_quorum(name):
                    skipped.append(name)
                else:
                    errors[name] = error

    await asyncio.gather(*(work() for _ in range(_HOLDS_MAX)))
    if skipped:
        message = f"`hold_versions` skipped the groups that are not running: {sorted(skipped)}"
        runner.log.write(WARNING, message)
    if errors:
        name, error = min(errors.items())
        reason = f"`hold_versions` failed in {len(errors)} group(s); in {name!r}: {error.reason}"
        raise RequestError(reason, error.code, indeterminate=True)


async def _hold(runner: Runner, group: str, held: bool) -> None:
    """A follower forwards the entry. If only leaders acted, an election could skip a group."""
    if (await runner.catch_up(group)).control.is_held != held:
        await runner.request(group, None, partial(ReplicaMachine.hold_versions, forward=True), held)


async def hand_over(runner: Runner, config: Config) -> None:
    """Step down, and wait for the successors, the pending requests and the last commit indexes."""
    last = {replica: replica.raft.last_index for replica in runner.replicas.values()}
    led: set[Replica] = set()
    async for _ in _attempts(config.election_timeout, config.heartbeat_interval / 10):
        if not runner.is_running:
            return
        is_waiting = bool(runner.pending or runner.admission.waiting)
        for name, replica in runner.replicas.items():
            raft = replica.raft
            if runner.step_down(name):
                led.add(replica)
            is_behind = raft.applied_index < last.get(replica, 0)
            is_waiting |= replica in led if raft.leader is None else is_behind
        if not is_waiting:
            return


async def take_last_snapshots(runner: Runner, config: Config, timeout: float) -> None:
    """Take snapshots, so that the next start does not replay the logs under changed code."""
    runner.is_receiving = False  # Later commands would follow the snapshots.
    deadline, pause = runner.now() + timeout, config.heartbeat_interval / 10
    async for _ in _attempts(timeout - config.election_timeout, pause):  # The rest is for the disk.
        if not runner.deferring:  # An entry may reveal a divergence.
            break
    runner.stop_resuming()
    runner.flush()
    for name, replica in runner.replicas.items():
        if _has_diverged(replica.machine):  # The same code has run the other groups.
            runner.log.write(WARNING, f"takes no last snapshots, because {name!r} has diverged")
            return
    names = [name for name in runner.replicas if runner.is_running and _take_snapshot(runner, name)]
    async for _ in _attempts(deadline - runner.now(), pause):
        runner.flush()
        if not (names and runner.is_running and runner.is_writing):
            return
    for name in names:
        _report_missing(runner, name, TimeoutError(f"not stored within {timeout:g} s"))


def _take_snapshot(runner: Runner, name: str) -> bool:
    """Return whether the replica has a new snapshot to store."""
    machine = runner.touch(name)
    if not _needs_snapshot(machine):
        return False
    if machine.deferred and (doubt := machine.readiness_problem):  # The backlog has the verdict.
        runner.log.write(WARNING, f"group {name!r}: takes no last snapshot: {doubt}")
        return False
    try:
        return machine.take_last_snapshot(runner.now())
    except Exception as error:  # noqa: BLE001  # The other groups need their snapshots.
        _report_missing(runner, name, error)
        return False


def _report_missing(runner: Runner, name: str, error: Exception) -> None:
    runner.log.write(ERROR, f"group {name!r}: could not take the last snapshot", error)


def _has_diverged(machine: ReplicaMachine) -> bool:
    code = machine.failure.code if machine.failure else None
    return code is FailureCode.DIVERGED or machine.digest_comparison.has_failed


def _needs_snapshot(machine: ReplicaMachine) -> bool:
    """A snapshot of a doubtful state would destroy the log from which it can be rebuilt."""
    is_doubtful = machine.problem or machine.control.disputed or machine.digest_comparison.differing
    return not is_doubtful and (machine.raft.term_at(machine.applied_index) or 0) > 1
