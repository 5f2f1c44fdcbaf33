"""Run the catalogue, and fail if a correct version fails or a bug is missed."""

import argparse
import sys
import time
import warnings

from tests.raft.catalogue import applications, drivers, storages  # noqa: F401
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
    wrong = []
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
            if bool(found) != is_bug:
                wrong.append(f"{kind.__name__} with seed {seed}: {found or 'not found'}")
        line = f"{label:8}{kind.__name__:28}failed {len(failures)}/{seeds} {longest:5.1f} s"
        print(line, SOURCES.get(kind, ""), *(each[:110] for each in failures[:1]), flush=True)
    return "\n".join(wrong) or 0


if __name__ == "__main__":
    sys.exit(main())
