"""Run all programs with many seeds, and print what was found.

python -m tests.runtime.testing.measure wrong                 # until each planted bug is found
python -m tests.runtime.testing.measure right --seeds 1000    # the corrected programs

Further arguments select programs by name. Each result is printed as soon as it is known.
"""

from __future__ import annotations

import argparse
import logging
import time

from shoal.testing.runner.decorator import Failed
from tests.runtime.testing.cases import CASES
from tests.runtime.testing.mistakes import Case, Program, run


def first_failure(case: Case, program: Program, seeds: range) -> tuple[int | None, str]:
    """Return the first failing seed and its error message, or `(None, "")` if all seeds pass."""
    for seed in seeds:
        try:
            run(program, case.promise, seed)
        except Failed as failed:
            error = failed.__cause__
            return seed, f"{type(error).__name__}: {error}".splitlines()[0][:100]
    return None, ""


def main() -> None:
    """Run the command."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("which", choices=["right", "wrong"])
    parser.add_argument("programs", nargs="*", help="names; by default all")
    parser.add_argument("--seeds", type=int, default=200, help="how many at most (%(default)s)")
    parser.add_argument("--first", type=int, default=1, help="the first (%(default)s)")
    options = parser.parse_intermixed_args()
    logging.disable()  # simulated servers that fail say so
    for case in CASES:
        name = case.name
        if options.programs and name not in options.programs:
            continue
        program = case.program if options.which == "right" else case.wrong()
        seeds = range(options.first, options.first + options.seeds)
        began = time.process_time()
        seed, how = first_failure(case, program, seeds)
        seconds = time.process_time() - began
        print(
            f"{name:12} {f'seed {seed}' if seed else 'passes':10} {seconds:7.1f} s  {how}",
            flush=True,
        )


if __name__ == "__main__":
    main()
