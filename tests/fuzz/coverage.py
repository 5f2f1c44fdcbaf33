"""Runs the fuzz targets under `atheris`, a coverage-guided fuzzer.

`atheris` must instrument the packages on their first import, so this module imports the targets.
"""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path
from random import Random
from typing import Any

PACKAGES = ["memberlist", "serfevents", "vivaldi", "raft", "kvstore", "shoal"]

#: How much slower than usual the packages are while their branches are counted.
SLOWNESS = 10.0


def run(atheris: Any, name: str, seconds: float, seed: int) -> None:
    """Fuzz a target; exit with a non-zero code if an input makes the target fail."""
    with atheris.instrument_imports(include=PACKAGES):
        from tests.fuzz.campaign import EPISODE, attempt  # noqa: PLC0415 -- see above
        from tests.fuzz.mutation import SIZE_MAX, Mutator  # noqa: PLC0415
        from tests.fuzz.targets import TARGETS  # noqa: PLC0415
    if name not in TARGETS:
        raise SystemExit(f"no target is called {name}: take one of {', '.join(TARGETS)}")
    target = TARGETS[name]
    mutator = Mutator(Random(seed), target.samples())
    fed: list[bytes] = []
    feed = target.open()

    def test(data: bytes) -> None:
        nonlocal feed
        if len(fed) == EPISODE:
            fed.clear()
            feed = target.open()
        fed.append(data)
        attempt(feed, fed, target, SLOWNESS)

    def mutate(data: bytes, size_max: int, seed: int) -> bytes:
        mutator.rng.seed(seed)
        if seed % 2:
            return bytes(atheris.Mutate(data, size_max))
        mutator.samples[0] = data
        return mutator.next()[:size_max]

    with tempfile.TemporaryDirectory() as corpus:
        for number, sample in enumerate(mutator.samples):
            Path(corpus, str(number)).write_bytes(sample)
        limits = [f"-max_total_time={seconds:.0f}", f"-max_len={SIZE_MAX}", f"-seed={seed}"]
        atheris.Setup([sys.argv[0], *limits, corpus], test, custom_mutator=mutate)
        atheris.Fuzz()
