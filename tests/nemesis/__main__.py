"""`python -m tests.nemesis`: a long run with faults in random order."""

from __future__ import annotations

import argparse
import sys
import time
from random import Random

from tests.nemesis.cluster import KINDS
from tests.nemesis.faults import FAULTS, PLANTED, SERVICE_FAULTS
from tests.nemesis.hosts import missing
from tests.nemesis.judge import judge
from tests.nemesis.load import PHASES
from tests.nemesis.run import LASTING, run, too_slow


def main() -> int:
    """Run rounds for the requested duration; return 1 if a history shows a violation."""
    parser = argparse.ArgumentParser(prog="python -m tests.nemesis", description=__doc__)
    add = parser.add_argument
    add("--kind", choices=KINDS, default="node", help="of cluster (default: %(default)s)")
    of_service = [*SERVICE_FAULTS, *PHASES]
    names = f"{', '.join(FAULTS)}; for the service, {', '.join(of_service)}"
    add("--faults", help=f"or {', '.join(PLANTED)} (default: {names})")
    add("--minutes", type=float, default=10.0, help="how long (default: %(default)s)")
    add("--lasting", type=float, default=LASTING, help="seconds of a fault (default: %(default)s)")
    add("--seed", type=int, default=1, help="of the first round (default: %(default)s)")
    options = parser.parse_args()
    known = [*FAULTS, *(of_service if options.kind == "service" else ())]
    faults = options.faults.split(",") if options.faults else known
    if unknown := set(faults) - set(known) - PLANTED.keys():
        parser.error(f"unknown: {', '.join(sorted(unknown))}; there are {', '.join(known)}")
    if reason := missing():
        parser.error(reason)
    seed, until = options.seed, time.monotonic() + 60 * options.minutes
    while time.monotonic() < until:
        order = Random(seed).sample(faults, len(faults))
        rows, history = run(order, seed, kind=options.kind, lasting=options.lasting)
        if wrong := judge(history) + too_slow(rows, options.kind):
            print("\n".join(wrong))
            return 1
        count = len(history.registers) + len(history.added)
        print(
            f"{count} calls, {len(history.held)} locks, {len(history.watches)} watches: all right"
        )
        seed += 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
