"""The figures of a load, and the rule that compares them."""

from math import inf
from statistics import median

TOLERANCE = 0.1
#: For all other figures, less is better.
MORE_IS_BETTER = {"goodput %", "calls a second", "events a second, each"}
#: What one seed of `recovery` adds to each total.
SWEEP_TOTALS = {
    "failing seeds": lambda row: bool(row["broken"]),
    "failed commands": lambda row: row["failed"],
    "of those, in the tail": lambda row: row["late"],
    "handshakes": lambda row: row["opened"],
}


def of_calls(calls):
    """Return the figures of calls that should all succeed, from pairs of outcome and seconds."""
    outcomes = [outcome for outcome, _ in calls]
    times = sorted(seconds for outcome, seconds in calls if outcome == "ok") or [inf]
    refused = outcomes.count("busy")
    return {
        "refused %": 100 * refused / len(calls),
        "failed %": 100 * (len(calls) - outcomes.count("ok") - refused) / len(calls),
        "p50 ms": 1000 * times[len(times) // 2],
        "p99 ms": 1000 * times[len(times) * 99 // 100],
    }


def summarize(figure, values):
    """Return the median and the worst of the seeds' values."""
    return median(values), (min if figure in MORE_IS_BETTER else max)(values)


def is_loss(figure, old, new):
    if figure in MORE_IS_BETTER:
        return new < old * (1 - TOLERANCE)
    return new > old * (1 + TOLERANCE)


def is_worse_seed(old, new):
    """Compare two verdicts on one seed of `recovery`."""
    fails_more = new["failed"] > old["failed"] + 2 and is_loss(
        "failed", old["failed"], new["failed"]
    )
    return fails_more or not set(new["broken"]) <= set(old["broken"])
