"""Run the catalogue. No correct version may fail, and each seed must find nine bugs in ten."""

import argparse
import sys
import time
import warnings
from collections import Counter

from tests.raft.catalogue import applications, clients, drivers, storages  # noqa: F401
from tests.raft.catalogue.registry import BUGS, CORRECT, SOURCES


def failure(test, kind, seed):
    try:
        test(kind, seed)
    except Exception as error:  # noqa: BLE001  # A bug may raise anything.
        return f"{type(error).__name__}: {error}".splitlines()[0]
    return ""


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("names", nargs="*", help="classes, or 'bug' or 'correct'; default: all")
    parser.add_argument("--seeds", type=int, default=5, help="for each bug")
    parser.add_argument("--correct-seeds", type=int, default=1, help="for each correct version")
    options = parser.parse_args()
    wrong, misses = [], Counter()
    for kind, test in (CORRECT | BUGS).items():
        is_bug = kind in BUGS
        label = "bug" if is_bug else "correct"
        if options.names and not {label, kind.__name__} & {*options.names}:
            continue
        warnings.simplefilter("ignore" if is_bug else "error")  # A warning finds no bug.
        seeds = options.seeds if is_bug else options.correct_seeds
        failures, longest = [], 0.0
        for seed in range(1, seeds + 1):
            start = time.process_time()
            if found := failure(test, kind, seed):
                failures.append(found)
            longest = max(longest, time.process_time() - start)
            misses[seed] += is_bug and not found
        if bool(failures) != is_bug:
            wrong.append(f"{kind.__name__}: {failures or 'no seed found it'}")
        line = f"{label:8}{kind.__name__:28}failed {len(failures)}/{seeds} {longest:5.1f} s"
        print(line, SOURCES.get(kind, ""), *(each[:110] for each in failures[:1]), flush=True)
    wrong += [f"seed {seed} missed {n} bugs" for seed, n in misses.items() if n > len(BUGS) / 10]
    return "\n".join(wrong) or 0


if __name__ == "__main__":
    sys.exit(main())
