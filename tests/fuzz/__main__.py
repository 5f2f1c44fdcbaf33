"""The fuzzer's command line; see the package docstring."""

from __future__ import annotations

import argparse
import sys
import time
from importlib import import_module
from importlib.util import find_spec


def main() -> int:
    """Run the command; return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description="Feed random bytes.")
    parser.add_argument("target", nargs="?", metavar="TARGET")
    parser.add_argument("seconds", nargs="?", type=float, default=30.0, metavar="SECONDS")
    parser.add_argument("--seed", type=int, default=time.time_ns() % 1_000_000)
    parser.add_argument("--jobs", type=int, default=1, help="targets that run side by side")
    parser.add_argument("--plain", action="store_true", help="leave atheris out of it")
    options = parser.parse_args()
    if options.target not in {None, "all"} and not options.plain and find_spec("atheris"):
        # Atheris has to see the packages before anything imports them.
        from tests.fuzz.coverage import run  # noqa: PLC0415

        run(import_module("atheris"), options.target, options.seconds, options.seed)
        return 0
    from tests.fuzz.plain import fuzz, fuzz_all  # noqa: PLC0415
    from tests.fuzz.targets import TARGETS  # noqa: PLC0415

    if options.target == "all":
        return 0 if fuzz_all(options.seconds, options.seed, options.jobs) else 1
    if options.target in TARGETS:
        return 0 if fuzz(options.seconds, options.seed, options.target) else 1
    for name, target in TARGETS.items():
        print(f"{name:18} {target.about}")
    return 2 if options.target else 0


if __name__ == "__main__":
    sys.exit(main())
