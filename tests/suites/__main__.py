"""The command line; see the package."""

from __future__ import annotations

import signal
import sys
import tempfile
from argparse import ArgumentParser
from pathlib import Path

from tests.suites import etcd, zookeeper
from tests.suites.suite import Selection, Unavailable, compare

SUITES = {suite.name: suite for suite in [*etcd.SUITES, *zookeeper.SUITES]}


def main() -> int:
    """Run the command; return the exit code."""
    parser = ArgumentParser("python -m tests.suites", description="Compare with the originals.")
    parser.add_argument("names", nargs="*", metavar="SUITE", help=f"of {', '.join(SUITES)}")
    parser.add_argument("--quick", action="store_true", help="run only the part that CI runs")
    about = "run only this test function; may be repeated"
    parser.add_argument("--test", action="append", default=[], metavar="NAME", help=about)
    about = "run the original only for the tests that Shoal does not pass"
    parser.add_argument("--failures-only", action="store_true", help=about)
    parser.add_argument("--install", action="store_true", help="only install the suites")
    options = parser.parse_args()
    if unknown := set(options.names) - SUITES.keys():
        parser.error(f"unknown suites: {', '.join(sorted(unknown))}")
    # Unwind on SIGTERM, so that the tests stop with their server instead of timing out without it.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated: the results are incomplete"))
    selection = Selection(options.quick, options.test)
    work, code = Path(tempfile.mkdtemp(prefix="suites-")), 0
    print(f"logs: {work}", flush=True)
    for name in options.names or SUITES:
        try:
            SUITES[name].installed()
            if not options.install:
                comparison = compare(
                    SUITES[name], work, selection, failures_only=options.failures_only
                )
                print(comparison, flush=True)
                code = code or bool(comparison.regressions)
        except Unavailable as error:
            print(f"{name}: unavailable: {error}", file=sys.stderr)
            code = 1
    return int(code)


if __name__ == "__main__":
    sys.exit(main())
