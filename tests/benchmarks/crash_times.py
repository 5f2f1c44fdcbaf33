"""Measure crash detection in virtual time, by cluster size and preset.

A cell has the seconds until every member considers a crashed member failed: the median of the
seeds, and the longest in parentheses.
"""

from __future__ import annotations

import statistics

from memberlist import Config
from memberlist.testing import Cluster
from tests.benchmarks.tables import rounded

PRESETS = {"local": Config.local, "lan": Config.lan, "wan": Config.wan}


def crash(preset: str, members: int, *, seed: int) -> float:
    """Return the seconds from a crash until the last member detects the failure."""
    cluster = Cluster(seed=seed, config=PRESETS[preset](), trace=False, check=False)
    victim = cluster.start(members)[-1]
    cluster.run(5.0 + 5 * cluster.rng.random())
    cluster.crash(victim)
    cluster.run_until(lambda: cluster.detections[victim].everybody is not None, within=600.0)
    detection = cluster.detections[victim]
    if detection.everybody is None:
        raise AssertionError(f"{members} members did not learn of a crash within ten minutes")
    return detection.everybody


def table(is_quick):
    def cell(preset, members, seeds):
        times = [crash(preset, members, seed=seed) for seed in range(1, seeds + 1)]
        return f"{rounded(statistics.median(times))} ({rounded(max(times))})"

    yield "Members", *(f"`{preset}`" for preset in PRESETS)
    for members, seeds in [(5, 1)] if is_quick else [(5, 9), (100, 9), (1000, 3)]:
        yield f"{members:,}", *(cell(preset, members, seeds) for preset in PRESETS)
