"""Compare simulation results with the Raft paper and chapters 6 and 9 of the Raft dissertation.

`python -m tests.benchmarks.raft_figures` prints one table, which is deterministic for a given seed.
`--quick` takes seconds instead of minutes. `--only lan` prints one part.

Each election trial runs real `Raft` servers in virtual time. As in the dissertation, all timers
start at zero, there is no leader, and some servers are down. Pre-vote and check-quorum are
disabled, because neither source simulates them. Each function describes its comparison and any
assumptions that the sources leave open.

Sources: "In Search of an Understandable Consensus Algorithm" (extended version, 2014), section 9.3;
"Consensus: Bridging Theory and Practice" (2014), sections 6.2, 6.4 and 9.
"""

from __future__ import annotations

import argparse
import math
import statistics
from collections.abc import Iterator, Sequence
from contextlib import suppress
from random import Random
from typing import Any

from attrs import frozen

from raft import (
    Config,
    Configuration,
    Entries,
    Entry,
    EntryKind,
    HardState,
    NotLeader,
    Persist,
    Raft,
    ReadReady,
    Role,
    RoleChanged,
)
from raft.messages import HeartbeatResponse
from raft.testing import Cluster, Disk

Row = tuple[str, str, str]

#: Number of failed servers -> the published mean and 99.9th percentile of a WAN election, in
#: seconds (dissertation, figure 9.9 and its text; read from the plot).
WAN_PUBLISHED = {1: (0.475, 1.5), 2: (0.65, 3.0)}

#: Minimum and maximum election timeout in milliseconds -> the published downtime in a LAN (extended
#: paper, section 9.3 and figure 16).
LAN_PUBLISHED = {
    (150, 150): "> 10 s, if splits recur",
    (150, 151): "-",
    (150, 155): "median 0.287",
    (150, 175): "-",
    (150, 200): "worst 0.513",
    (150, 300): "recommended",
    (12, 24): "mean 0.035, worst 0.152",
    (25, 50): "-",
    (50, 100): "-",
    (100, 200): "-",
}


# --- formulas


def earliest_by_formula(servers: int) -> float:
    """Return the expected minimum of `servers` timeouts that are uniform in [0, 1] (figure 9.3)."""
    return 1 / (servers + 1)


def earliest_within_by_formula(servers: int, time: float) -> float:
    """Return the probability that any of `servers` timeouts in [0, 1] is <= `time` (figure 9.3)."""
    return 1 - (1 - time) ** servers


def split_by_formula(size: int, servers: int, latency: float) -> float:
    """Return the probability of a split vote in the first election (section 9.3, figure 9.6).

    The vote is split if so many servers campaign before receiving the first candidate's request
    that the first candidate and the remaining servers are not a majority.

    Args:

        size: The number of servers in the configuration.
        servers: The number of running servers.
        latency: The fixed one-way latency, as a fraction of the election timeout range.
    """
    others = servers - size // 2
    return sum(
        math.comb(servers, k) * latency**k * (1 - latency) ** (servers - k)
        for k in range(others, servers + 1)
    )


def election_by_formula(size: int, servers: int, latency: float) -> float:
    """Return the mean election time, in units of the minimum election timeout (section 9.4).

    Timeouts are in [1, 2], disk writes take no time, and time is measured from the start of all
    timers. The published formula is lower by 0.25, because there the leader crashes between two
    heartbeats.
    """
    again = 1 / (1 - split_by_formula(size, servers, latency))
    return again * (1 + earliest_by_formula(servers) + latency) + latency


# --- timers


def earliest_timeouts(servers: int, trials: int, seed: int) -> list[float]:
    """Return each trial's earliest of `servers` timeouts, as a fraction of the timeout range.

    A single server generates all timeouts by campaigning repeatedly without success.
    """
    machine = Raft("n1", Config(pre_vote=False), rng=Random(seed), now=0.0)
    machine.bootstrap(Configuration(voters=["n1", "n2"]), 0.0)
    drawn: list[float] = []
    now = 0.0
    while len(drawn) < servers * trials:
        while (output := machine.poll()) is not None:
            if isinstance(output, Persist):
                machine.persisted(output.seq, now)
        due = machine.next_timeout()
        assert due is not None
        drawn.append(due - now - machine.config.election_timeout)
        machine.handle_timeout(now := due)
    return [min(drawn[first : first + servers]) for first in range(0, len(drawn), servers)]


# --- elections


@frozen(kw_only=True)
class Setting:
    """The conditions of an election. Durations are in seconds.

    Attributes:

        size: The number of servers in the configuration.
        failed: The number of servers that are down.
        timeouts: The range of election timeouts.
        latency: The range of one-way message latencies.
        sync: The range of disk sync durations.
        differing: Whether all logs have different lengths, so that some servers cannot win.
    """

    size: int = 5
    failed: int = 1
    timeouts: tuple[float, float] = (1.0, 2.0)
    latency: tuple[float, float]
    sync: tuple[float, float] = (0.0, 0.0)
    differing: bool = False

    @property
    def running(self) -> int:
        """The number of running servers."""
        return self.size - self.failed

    def config(self, **others: Any) -> Config:
        """Return the servers' Raft configuration."""
        least, greatest = self.timeouts
        return Config(
            election_timeout=least,
            election_timeout_max=greatest,
            heartbeat_interval=least / 2,
            pre_vote=False,
            check_quorum=False,
            **others,
        )


class Stage(Cluster):
    """A cluster that records election results and has tracing disabled.

    Attributes:

        elected: The time, server name and term of each election win.
    """

    def __init__(self, setting: Setting, seed: int, **options: Any) -> None:
        super().__init__(
            seed=seed,
            config=options.pop("config", None) or setting.config(),
            latency=setting.latency,
            sync=setting.sync,
            trace=False,
            check=False,
            on_output=self._note,
            **options,
        )
        self.elected: list[tuple[float, str, int]] = []

    def _note(self, name: str, output: Any) -> None:
        if type(output) is RoleChanged and output.role is Role.LEADER:
            self.elected.append((self.now, name, output.term))

    def await_leader(self, within: float, *, after: int = 0) -> float | None:
        """Run until election number `after + 1` is won; return that time, or None on timeout."""
        end, step = self.now + within, self.config.election_timeout / 4
        while len(self.elected) <= after and self.now < end:
            self.run(step)
        return self.elected[after][0] if len(self.elected) > after else None


def founded_disk(names: Sequence[str], longer: int) -> Disk:
    """Return a bootstrapped server's disk, with `longer` entries after the configuration entry."""
    founding = Entry(1, 1, b"", EntryKind.CONFIGURATION, Configuration(voters=names))
    more = [Entry(1, 2 + each, b"", EntryKind.EMPTY) for each in range(longer)]
    disk = Disk()
    disk.write(Persist(1, HardState(1, None, 1), Entries.of([founding, *more])))
    disk.sync(1)
    return disk


def election(setting: Setting, seed: int, *, within: float = math.inf) -> tuple[float, int]:
    """Run one election among the running servers.

    Returns:

        The seconds since all timers started and the number of terms used, or `(within, 0)` if no
        leader was elected in time.
    """
    names = [f"n{number}" for number in range(1, setting.size + 1)]
    lengths = iter(range(setting.size))
    stage = Stage(
        setting,
        seed,
        make_disk=lambda _: founded_disk(names, next(lengths) if setting.differing else 0),
    )
    # The seed chooses the failed servers, because the choice matters when logs differ.
    down = set(Random(seed).sample(names, setting.failed))
    for name in names:
        stage.add(name)
        if name in down:
            stage.crash(name)
    at = stage.await_leader(within)
    return (within, 0) if at is None else (at, stage.elected[0][2] - 1)


def elections(
    setting: Setting, trials: int, seed: int, *, within: float = math.inf
) -> list[tuple[float, int]]:
    """Run `trials` elections, and return the duration and number of terms of each."""
    return [election(setting, seed * 1_000_003 + each, within=within) for each in range(trials)]


def split_rate(held: Sequence[tuple[float, int]]) -> float:
    """Return the fraction of elections that had no winner in their first term."""
    return sum(terms != 1 for _, terms in held) / len(held)


def quantile(sample: Sequence[float], part: float) -> float:
    """Return the `part` quantile of `sample`, by the nearest-rank method."""
    return sorted(sample)[min(len(sample) - 1, math.ceil(part * len(sample)) - 1)]


# --- downtime


def downtime(setting: Setting, seed: int, *, within: float = 10.0) -> float:
    """Return the time without a leader after the leader crashes, at most `within` (figure 16).

    As in the paper, the crash occurs at a random time between two heartbeats. Two of the four
    remaining servers cannot win, because they lack the leader's last entry.
    """
    stage = Stage(setting, seed)
    names = stage.start(setting.size)
    stage.run(2 * setting.sync[1])
    stage.call(names[0], "campaign")
    stage.run(1.5 * setting.timeouts[0])  # two heartbeats, so that followers have all entries
    leader = stage.leader
    assert leader is not None
    others = [name for name in names if name != leader]
    beat = stage.machine(leader).next_timeout()
    assert beat is not None
    stage.run(beat - stage.now)
    for name in others[:2]:  # the heartbeat is in flight; later messages are lost
        stage.cut(leader, name)
    stage.propose(b"only some have this", at=leader)
    stage.run(setting.timeouts[0] / 2 * Random(seed).random())
    stage.crash(leader)
    crashed, before = stage.now, len(stage.elected)
    at = stage.await_leader(within, after=before)
    return within if at is None else at - crashed


# --- leases, disturbances, clients


@frozen
class Lease:
    """The result of partitioning a leader while its heartbeat responses are slow (section 6.4.1).

    Attributes:

        elected: The time at which another server became the leader.
        last_read: The time at which the old leader served its last lease read.
        by_receipt: The expiry time of a hypothetical lease that starts when the responses arrive.
    """

    elected: float
    last_read: float
    by_receipt: float


def lease(seed: int) -> Lease:
    """Partition a leader, and request lease reads from it until another leader is elected.

    Messages to and from the leader take 0.4 election timeouts, so a quorum's responses arrive 0.8
    election timeouts after the heartbeat was sent. A lease that started on receipt of the responses
    would outlast the followers' election timeouts.
    """
    config = Config(lease_reads=True, clock_drift_bound=0.01, heartbeat_interval=0.1)
    answers: list[float] = []
    reads: list[float] = []

    def heard(name: str, method: str, args: tuple[Any, ...]) -> None:
        if name == "n1" and method == "receive" and type(args[0]) is HeartbeatResponse:
            answers.append(cluster.now)

    def put_out(name: str, output: Any) -> None:
        if name == "n1" and type(output) is ReadReady:
            reads.append(cluster.now)

    cluster = Cluster(seed=seed, config=config, on_input=heard, on_output=put_out, trace=False)
    cluster.start(3)
    cluster.elect("n1")
    cluster.run(config.election_timeout)
    beat = cluster.machine("n1").next_timeout()
    cluster.run(beat - cluster.now)
    cluster.run(config.heartbeat_interval / 2)
    cluster.slow("n1", 0.4)
    cluster.run(config.heartbeat_interval)  # one heartbeat is sent
    cluster.cut("n1", "n2")
    cluster.cut("n1", "n3")
    elected = None
    end = cluster.now + 5 * config.election_timeout
    while elected is None and cluster.now < end:
        cluster.run(0.002)
        if cluster.machine("n1").role is Role.LEADER:
            # A read that completes immediately was served under the lease.
            cluster.read("n1", lease=True)
        if any(cluster.machine(name).role is Role.LEADER for name in ("n2", "n3")):
            elected = cluster.now
    assert elected is not None
    return Lease(elected, max(reads), max(answers) + config.election_timeout)


def disturbance(seed: int, *, pre_vote: bool) -> tuple[int, int]:
    """Partition a server for ten election timeouts, then reconnect it (section 9.6).

    `pre_vote` also enables check-quorum, which makes voters reject pre-votes while they are in
    contact with a leader.

    Returns:

        The number of terms by which the server was ahead when it reconnected, and the number of
        leader changes afterwards.
    """
    config = Config(pre_vote=pre_vote, check_quorum=pre_vote)
    cluster = Cluster(seed=seed, config=config, check=False)
    cluster.start(5)
    cluster.elect("n1")
    cluster.partition(["n5"])
    cluster.run(10 * cluster.config.election_timeout)
    ahead = cluster.machine("n5").term - cluster.machine("n1").term
    cluster.heal()
    cluster.trace.clear()
    cluster.run(10 * cluster.config.election_timeout)
    return ahead, sum(event.role is Role.LEADER for event in cluster.events(RoleChanged))


def tries_to_find_the_leader(size: int, trials: int, seed: int) -> float:
    """Return the mean number of servers that a client tries, in random order (section 6.2)."""
    cluster = Cluster(seed=seed, trace=False, check=False)
    names = cluster.start(size)
    cluster.elect()
    rng, asked = Random(seed), 0
    for _ in range(trials):
        for name in rng.sample(names, size):
            asked += 1
            with suppress(NotLeader):
                cluster.propose(b"", at=name)
                break
    return asked / trials


# --- the table


@frozen
class Effort:
    """The sample sizes and seed of a run.

    Attributes:

        seed: The seed for all random choices.
        trials: The number of elections per row.
        crashes: The number of crashes per LAN row.
    """

    seed: int
    trials: int
    crashes: int


def timer_rows(todo: Effort) -> Iterator[Row]:
    """Yield statistics of the earliest of several election timeouts (figure 9.3)."""
    for servers in (1, 2, 4, 9):
        found = earliest_timeouts(servers, 20 * todo.trials, todo.seed)
        yield (
            f"earliest of {servers} timers, mean part of the range",
            f"{statistics.fmean(found):.3f}",
            f"{earliest_by_formula(servers):.3f}",
        )
        early = sum(each <= 0.25 for each in found) / len(found)
        yield (
            f"earliest of {servers} timers, fires in the first quarter of the range",
            f"{early:.3f}",
            f"{earliest_within_by_formula(servers, 0.25):.3f}",
        )


def split_rows(todo: Effort) -> Iterator[Row]:
    """Yield the split vote rate (figure 9.6), and the mean terms and duration of an election.

    The formula assumes one fixed latency, whereas the dissertation simulates a range of latencies.
    """
    for size, failed in ((5, 0), (5, 1), (5, 2), (9, 1), (9, 4)):
        for latency in (0.01, 0.05, 0.1, 0.2):
            setting = Setting(size=size, failed=failed, latency=(latency, latency))
            held = elections(setting, todo.trials, todo.seed)
            name = f"{size} servers, {failed} failed, latency {latency} of the range"
            expected = split_by_formula(size, size - failed, latency)
            yield f"{name}: split", f"{split_rate(held):.2%}", f"{expected:.2%}"
            mean = statistics.fmean(seconds for seconds, _ in held)
            by_formula = election_by_formula(size, size - failed, latency)
            yield f"{name}: election, in minimum timeouts", f"{mean:.3f}", f"{by_formula:.3f}"
            terms = statistics.fmean(terms for _, terms in held)
            yield f"{name}: terms", f"{terms:.3f}", f"{1 / (1 - expected):.3f}"
    for failed, published in ((1, "16 %"), (2, "40 %")):
        held = elections(Setting(failed=failed, latency=(0.1, 0.2)), todo.trials, todo.seed)
        name = f"5 servers, {failed} failed, latency 0.1 to 0.2 of the range: split"
        yield name, f"{split_rate(held):.2%}", f"about {published}"


def knee_rows(todo: Effort) -> Iterator[Row]:
    """Yield election time by timeout range (figure 9.7). The curves bend at 3 to 8 latencies.

    Timeouts are in [r, 2r], and the latency is 1. A wider range lengthens the wait for the first
    timeout, and a narrower range causes more split votes.
    """
    for failed in (1, 2):
        for multiple in (2, 3, 5, 8, 10, 20, 40):
            setting = Setting(failed=failed, timeouts=(multiple, 2 * multiple), latency=(1, 1))
            held = elections(setting, todo.trials // 2, todo.seed, within=1000.0 * multiple)
            yield (
                f"5 servers, {failed} failed, range {multiple} latencies: time in latencies",
                f"{statistics.fmean(seconds for seconds, _ in held):.1f}",
                "10 to 20 recommended" if multiple in (10, 20) else "-",
            )


def wan_setting(failed: int, *, differing: bool = False) -> Setting:
    """Return the dissertation's WAN: 30 to 40 ms each way, timeouts of 300 to 600 ms."""
    return Setting(failed=failed, timeouts=(0.3, 0.6), latency=(0.03, 0.04), differing=differing)


def wan_rows(todo: Effort) -> Iterator[Row]:
    """Yield election times in a WAN (figures 9.9 and 9.10).

    When logs differ, elections take longer than in the dissertation. As in etcd, a vote request
    with a higher term resets a server's election timer even if the server rejects the request.
    Candidates that cannot win therefore delay the other candidates. In the paper, only a granted
    vote resets the timer. Pre-vote, which is disabled here, avoids the delay.
    """
    for failed in (0, 1, 2):
        for differing in (False, True):
            held = elections(wan_setting(failed, differing=differing), todo.trials, todo.seed)
            seconds = [each for each, _ in held]
            name = f"WAN, {failed} failed" + (", logs differ" if differing else "")
            mean, late = WAN_PUBLISHED.get(failed, (0.0, 0.0))
            known = mean and not differing
            yield (
                f"{name}: mean, ms",
                f"{1000 * statistics.fmean(seconds):.0f}",
                f"about {1000 * mean:.0f}" if known else "slightly more" if differing else "-",
            )
            yield (
                f"{name}: 99.9th percentile, ms",
                f"{1000 * quantile(seconds, 0.999):.0f}",
                f"< {1000 * late:.0f}" if known else "-",
            )


def lan_setting(least: int, greatest: int) -> Setting:
    """Return a LAN setting with election timeouts from `least` to `greatest` milliseconds.

    The paper gives a broadcast time of about 15 ms, including disk writes, but no distribution.
    Timeouts of 12 to 24 ms could not work if every broadcast took that long, so the simulated
    broadcasts are faster.
    """
    timeouts = (least / 1000, greatest / 1000)
    return Setting(timeouts=timeouts, latency=(0.0015, 0.002), sync=(0.0005, 0.001))


def lan_rows(todo: Effort) -> Iterator[Row]:
    """Yield downtime in a LAN (extended paper, figure 16). Only the trends are comparable."""
    for (least, greatest), published in LAN_PUBLISHED.items():
        setting = lan_setting(least, greatest)
        count = max(10, todo.crashes // 10) if least == greatest else todo.crashes
        found = [downtime(setting, todo.seed * 1_000_003 + each) for each in range(count)]
        mean, median, worst = statistics.fmean(found), statistics.median(found), max(found)
        name = f"LAN, timeouts {least}-{greatest} ms: mean / median / worst, s"
        yield name, f"{mean:.3f} / {median:.3f} / {worst:.3f}", published


def lease_rows(todo: Effort) -> Iterator[Row]:
    """Yield how often a lease is still valid after a new leader is elected (section 6.4.1)."""
    found = [lease(todo.seed * 1_000_003 + each) for each in range(max(10, todo.trials // 20))]
    ours = sum(each.last_read >= each.elected for each in found)
    theirs = sum(each.by_receipt > each.elected for each in found)
    yield f"reads of a deposed leader, of {len(found)}: lease from send time", str(ours), "0"
    yield f"reads of a deposed leader, of {len(found)}: lease from receipt", str(theirs), "some"


def other_rows(todo: Effort) -> Iterator[Row]:
    """Yield the disruptive server (9.6) and clients that look for the leader (6.2)."""
    for pre_vote in (False, True):
        found = [disturbance(todo.seed + each, pre_vote=pre_vote) for each in range(10)]
        ahead = statistics.fmean(terms for terms, _ in found)
        changes = statistics.fmean(changes for _, changes in found)
        name = f"a server returns, {'with' if pre_vote else 'without'} pre-vote"
        yield f"{name}: terms ahead", f"{ahead:.1f}", "0" if pre_vote else "some"
        yield f"{name}: leader changes", f"{changes:.1f}", "0" if pre_vote else "1 or more"
    for size in (3, 5, 9):
        tries = tries_to_find_the_leader(size, todo.trials, todo.seed)
        yield f"{size} servers: tries to find the leader", f"{tries:.2f}", f"{(size + 1) / 2:.2f}"


PARTS = {
    "timers": timer_rows,
    "splits": split_rows,
    "knee": knee_rows,
    "wan": wan_rows,
    "lan": lan_rows,
    "leases": lease_rows,
    "others": other_rows,
}


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.benchmarks.raft_figures", description=__doc__
    )
    parser.add_argument("--quick", action="store_true", help="fewer trials")
    parser.add_argument("--seed", type=int, default=1, help="(default: %(default)s)")
    parser.add_argument("--only", choices=sorted(PARTS), help="one part of the table")
    options = parser.parse_args(arguments)
    todo = Effort(options.seed, 300, 30) if options.quick else Effort(options.seed, 3000, 300)
    print(f"{'what':78} {'ours':>24} {'published':>26}")
    for part, rows in PARTS.items():
        if options.only in (None, part):
            for what, ours, published in rows(todo):
                print(f"{what:78} {ours:>24} {published:>26}", flush=True)


if __name__ == "__main__":
    main()
