"""Draws a remote client's deployment and one temporary fault from each seed, and checks recovery.

    python -m tests.benchmarks.release.recovery FIRST END [NAME=VALUE ...] [--real] [--trace]

Each seed runs in virtual time, with and without its fault. NAME=VALUE replaces a value of `draw`.
The load is below the capacity. The *tail* begins 30 s after the fault has ended. The properties:

    healthy   Without the fault, no command fails, and a command takes at most 1.25 calls.
    masked    One faulty server fails no command, if callers wait for 10 s, the pool has at least
              four connections, and healthy commands take under 1 s.
    failures  No command fails in the tail.
    speed     The tail has 85 % of the healthy rate, and at most twice the healthy median latency.
    calls     A command takes at most 1.25 calls in the tail, and 2 over the whole run.
    once      No command runs twice, gets another's result, or runs although it "had no effect".

Judge a change to the client on seeds that you did not tune it on, with `bench_release R`. The
model's servers are never overloaded, so run `bench_overload` and `bench_crowd` too. It needs the
packages of 1.3.0 or later.
"""

import argparse
import gc
import json
import multiprocessing
import sys
from collections import Counter
from math import ceil, exp, inf, log
from random import Random
from statistics import fmean, median
from types import SimpleNamespace

from tests.benchmarks.release.measure import check_origin
from tests.benchmarks.release.recovery_model import START, Model, Real


def draw(seed, **fixed):
    """Return a seed's deployment and fault. Any change to the draws changes every seed."""

    def put(name, value):
        setattr(case, name, fixed.get(name, value))
        return getattr(case, name)

    def pick(*values):
        return rng.choice(values)

    def spread(low, high):
        return round(exp(rng.uniform(log(low), log(high))), 3)

    rng, case = Random(seed), SimpleNamespace(seed=seed)
    put("route", pick("listed", "listed", "listed", "rotating", "random", "least"))
    pool = put("pool", pick(1, 2, 4, 4, 8, 16, 16, 16, 100))
    trip, jitter = put("trip", spread(0.03, 1.5)), put("jitter", pick(0.1, 0.3, 0.9))
    put("handshake", pick(0, 0.003, spread(0.01, 0.3)))  # one at a time, after two round trips
    put("batch", pick(False, False, True))
    # A caller cancels its command after this time.
    patience = put("patience", min(10, max(pick(2, 5, 10, 10, 10, 10), ceil(12 * trip))))
    capacity, rate = pool / trip, spread(8, 40)  # The latter keeps a run cheap.
    rate = capacity if capacity < 70 else rate
    most = max(1, rate * (patience / 2 - trip * jitter))  # These wait for half of their patience.
    callers = put("callers", pick(0, 1, 1) * ceil(most * rng.random()))  # 0 is an open loop.
    put("pause", round(pick(0, trip) if rate == capacity else max(0, callers / rate - trip), 3))
    offered = capacity * rng.uniform(0.2, 0.7) * min(1, capacity * patience / 40)
    put("rate", round(min(rate, offered), 2))
    faults = "freeze", "freeze", "freeze", "crash", "partition", "disk", "disk", "transfer"
    fault, roles = put("fault", pick(*faults)), ("follower", "follower", "leader", "leader", "all")
    put("role", "leader" if fault == "transfer" else pick(*roles))
    put("lasts", round(rng.uniform(1, 20), 2))
    put("sync", spread(0.2, 2))
    put("tail", max(15, round(40 * trip)))
    return case


def run_real(case, is_faulty):
    return Real(case, is_faulty).run()


def run(case, is_faulty, is_real=False):
    if not is_real:
        return Model(case, is_faulty).run()
    with multiprocessing.get_context("fork").Pool(1) as pool:  # `simulate` takes over the clock.
        return pool.apply(run_real, (case, is_faulty))


def period(world, since=0, until=inf):
    outcomes = [each for each in world.outcomes if since <= each[0] < until]
    delays = [delay for _, delay, _, outcome in outcomes if type(outcome) is bytes]
    calls = sum(since <= at < until for at in world.calls)
    return SimpleNamespace(
        done=len(delays),
        failed=len(outcomes) - len(delays),
        calls=calls,
        median=round(median(delays or [0]), 3),
        most=round(max(delays, default=0), 3),
    )


def is_exact(world):
    def is_true(command, outcome):
        if type(outcome) is bytes:
            return outcome == command and world.applied[command]
        return outcome.indeterminate or not world.applied[command]

    is_once = max(world.applied.values(), default=1) == 1
    return is_once and all(is_true(command, outcome) for _, _, command, outcome in world.outcomes)


def judge(case, healthy, faulty):
    """Return the properties that are `broken`, the number of `failed` commands, and more."""

    def is_frugal(span, factor):  # The pool's calls may be in flight.
        return span.calls <= factor * (span.done + span.failed) + min(case.pool, 16) + 5

    calm, whole = period(healthy), period(faulty)
    normal, tail = (period(each, each.end - case.tail) for each in (healthy, faulty))
    if not case.batch:  # A client that moves between servers uses several pools. Expect only one.
        normal.done = min(normal.done, case.tail * case.pool / case.trip)
        wait = round(case.callers * case.trip / case.pool - case.pause, 3)
        normal.median = max(normal.median, wait)
    is_easy = case.role != "all" and case.patience == 10 and case.pool >= 4 and normal.most < 1
    has_rate = tail.done + 5 >= 0.85 * normal.done
    holds = {
        "healthy": not calm.failed and is_frugal(calm, 1.25),
        "masked": not (is_easy and whole.failed),
        "failures": not tail.failed,
        "speed": has_rate and tail.median <= 2 * normal.median + case.trip,
        "calls": is_frugal(tail, 1.25) and is_frugal(whole, 2),
        "once": is_exact(healthy) and is_exact(faulty),
    }
    early = [period(each, START, START + 10).done + 1 for each in (faulty, healthy)]
    return {
        "broken": [name for name in holds if not holds[name]],
        "failed": whole.failed,
        "late": tail.failed,
        "opened": faulty.opened,
        "early": round(early[0] / early[1], 2),
        "recovered": round((tail.done + 1) / (normal.done + 1), 2),
        "latency": normal.median,
    }


def summary(rows):
    broken = Counter(name for row in rows for name in row["broken"])
    failed, late, opened = (sum(row[key] for row in rows) for key in ("failed", "late", "opened"))
    return (
        f"{sum(bool(row['broken']) for row in rows)} of {len(rows)} seeds fail"
        f" {dict(sorted(broken.items()))}; {failed} commands failed, {late} in the tail;"
        f" {opened} handshakes; {fmean(row['early'] for row in rows):.1%} of the rate in the"
        " first 10 s"
    )


def setting(text):
    name, value = text.split("=")
    return name, value if name in ("route", "fault", "role") else json.loads(value.lower())


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("seeds", type=int, nargs=2)
    parser.add_argument("values", nargs="*", type=setting)
    parser.add_argument("--real", action="store_true", help="use `RaftClient` and `RaftDriver`s")
    parser.add_argument("--trace", action="store_true", help="print each 5 s of the faulty run")
    parser.add_argument("--packages", help="check that they come from this folder, and print JSON")
    options, rows = parser.parse_args(), []
    gc.freeze()
    gc.set_threshold(100_000)
    for seed in range(*options.seeds):
        case = draw(seed, **dict(options.values))
        healthy, faulty = run(case, False, options.real), run(case, True, options.real)
        rows.append(row := judge(case, healthy, faulty) | vars(case))
        if (row["broken"] or options.trace) and not options.packages:
            print(*(f"{name}={value}" for name, value in row.items()), flush=True)
        for at in range(0, int(faulty.end) if options.trace else 0, 5):
            print(f"{at:4} s", vars(period(faulty, at, at + 5)))
    if options.packages:
        check_origin(options.packages)
        print(json.dumps(rows))
        return 0
    print(summary(rows))
    return int(any(row["broken"] for row in rows))


if __name__ == "__main__":
    sys.exit(main())
