"""Measures one load, and prints a line of JSON for each seed.

    python -P -m tests.benchmarks.release.measure FOLDER LOAD SEED...

`FOLDER` has the packages to measure, and must come first in `PYTHONPATH`.
"""

import faulthandler
import gc
import json
import logging
import multiprocessing
import os
import random
import sys
from pathlib import Path

from tests.benchmarks.release import cluster, costs, gossip, groups
from tests.support.source import FIVE

LOADS = groups.HEALTHY | cluster.HEALTHY | costs.LOADS | gossip.LOADS
LOADS |= groups.OVERLOADS | cluster.OVERLOADS


class Failures(logging.Handler):
    """Collects the logged exceptions. Callers do not notice that one server of three has failed."""

    def __init__(self):
        super().__init__()
        self.errors = []

    def emit(self, record):
        if record.exc_info:
            self.errors.append(record.exc_info[1])


def check_origin(folder):
    """Raise `ImportError` if a module of the packages has come from outside `folder`."""
    for name, module in list(sys.modules.items()):
        if (package := name.partition(".")[0]) in ("shoal", *FIVE):
            path = Path(module.__file__).resolve()
            if not path.is_relative_to(Path(folder, package).resolve()):
                raise ImportError(f"{name} comes from {path}, not from {folder}")


def seed_everything(seed):
    """Replace the operating system's randomness, wherever a release asks for it."""

    def set_seed(self, value=None):
        original(self, source.random() if value is None else value)

    source, original = random.Random(f"system {seed}"), random.Random.seed
    random.Random.seed = set_seed
    os.urandom = random._urandom = source.randbytes
    random.seed(seed)


def measure(folder, name, seed):
    faulthandler.dump_traceback_later(600, exit=True)  # A load that blocks stops virtual time.
    seed_everything(seed)
    logging.root.addHandler(failures := Failures())
    try:
        figures = LOADS[name](seed)
    finally:
        if failures.errors:
            raise failures.errors[0]
    check_origin(folder)  # Some modules are imported at their first use.
    print(json.dumps(figures), flush=True)


def main(folder, name, *seeds):
    gc.disable()
    logging.disable(logging.WARNING)
    for seed in map(int, seeds):  # Each starts from the same state.
        fork = multiprocessing.get_context("fork")
        child = fork.Process(target=measure, args=(folder, name, seed))
        child.start()
        child.join()
        if child.exitcode:
            sys.exit(f"seed {seed} ended with status {child.exitcode}")


if __name__ == "__main__":
    main(*sys.argv[1:])
