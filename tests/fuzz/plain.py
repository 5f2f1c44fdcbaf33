"""Fuzzes without `atheris`: one target in this process, or each target in a separate process."""

from __future__ import annotations

import resource
from concurrent.futures import ProcessPoolExecutor
from functools import partial

from tests.fuzz.campaign import Fault, run
from tests.fuzz.targets import TARGETS

#: Address space that a run may take: what claims gigabytes ends in a MemoryError.
ADDRESS_SPACE = 4 << 30


def fuzz(seconds: float, seed: int, name: str) -> bool:
    """Fuzz one target in this process; return whether it passed."""
    resource.setrlimit(resource.RLIMIT_AS, (ADDRESS_SPACE, ADDRESS_SPACE))
    try:
        count = run(TARGETS[name], seconds, seed)
    except Fault as fault:
        print(f"{name} failed with --seed {seed}: {fault}", flush=True)
        return False
    print(f"{name}: {count} inputs, seed {seed}", flush=True)
    return True


def fuzz_all(seconds: float, seed: int, jobs: int) -> bool:
    """Fuzz every target, `jobs` at a time; return whether all passed."""
    with ProcessPoolExecutor(jobs, max_tasks_per_child=1) as pool:
        return all(list(pool.map(partial(fuzz, seconds, seed), TARGETS)))
