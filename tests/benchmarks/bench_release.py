"""Runs the same loads on this checkout and on a release, and lists what is over 10 % worse.

    python -m tests.benchmarks.bench_release                          against the last release
    python -m tests.benchmarks.bench_release --old 1.3.0 1.4.0        against two releases
    python -m tests.benchmarks.bench_release --new 1.4.0 --old 1.3.0  releases or commits
    python -m tests.benchmarks.bench_release H4 O --seeds 1 --old     some loads, on this checkout

The loads always come from this checkout, and the packages of a release from Git's history. The
oldest release with all that the loads need is 1.3.0. Every figure is a count or is in virtual time,
so a seed gives the same figures in every run on one Python version, however busy the machine is.

To select a load, put its label, such as H4, or its letter before the options. The modules in
`release/` give the methods.

    H   healthy loads on `GroupsDriver`                      groups.py
    D   healthy loads on `RaftDriver` and `RaftClient`       cluster.py
    C   the bytecodes, messages and syncs of one operation   costs.py
    G   gossip among up to 100 `SerfAgent`s                  gossip.py
    O   overloads                                            groups.py, cluster.py
    R   a remote client's recovery, in 250 random cases      recovery.py

The table shows the median of the seeds, and the worst in parentheses. It omits the figures that are
zero throughout. A figure is a loss if either value is over 10 % worse than the release's. The exit
status is 1 after a loss, and 2 if a load could not be measured. R is compared seed by seed: a seed
is a loss if it breaks a further property, or if over 10 % and over two more commands fail.

A change to the code can move an election or a batch, as another seed does. If a loss is no larger
than the difference between the seeds, run that load with more seeds before you judge it.
"""

import argparse
import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from tempfile import TemporaryDirectory

import pytest

from tests.benchmarks.release.figures import SWEEP_TOTALS, is_loss, is_worse_seed, summarize
from tests.benchmarks.release.measure import LOADS
from tests.support.releases import LAST, unpack
from tests.support.source import ROOT

CHECKOUT = "checkout"
#: These overloads take minutes, and run only if they are selected.
OPTIONAL = {"O2", "O3", "O5", "O6", "O9", "O10"}
SWEEP = "R1 recovery of a remote client"
NAMES = [*LOADS, SWEEP]


class NotMeasured(Exception):
    pass


def select(labels):
    """Return the names of the loads with one of the labels or letters, or of the default loads."""
    known = {name: {name[0], name.split()[0]} for name in NAMES}
    if unknown := set(labels).difference(*known.values()):
        raise NotMeasured(f"unknown loads: {', '.join(sorted(unknown))}; see --list")
    if not labels:
        return [name for name in NAMES if not known[name] & OPTIONAL]
    return [name for name in NAMES if known[name].intersection(labels)]


def packages_of(version, stack):
    if version == CHECKOUT:
        return ROOT
    try:
        return unpack(stack.enter_context(TemporaryDirectory()), version)
    except pytest.skip.Exception as error:
        raise NotMeasured(error.msg) from None


def run(version, folder, name, module, *arguments):
    """Run a module of `release/` on the packages in `folder`, and return its lines of JSON."""
    module = f"tests.benchmarks.release.{module}"
    command = [sys.executable, "-P", "-m", module, *map(str, arguments)]
    env = os.environ | {"PYTHONPATH": f"{folder}{os.pathsep}{ROOT}", "PYTHONHASHSEED": "0"}
    child = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
    if child.returncode:
        raise NotMeasured(f"{name!r} has failed on {version}:\n{child.stderr}")
    return [json.loads(line) for line in child.stdout.splitlines()]


def sweep(version, folder, name, seeds):
    """Return the verdict on each seed, from the first up to the second of `seeds`."""
    return run(version, folder, name, "recovery", *seeds, "--packages", folder)[0]


def measure(version, folder, name, seeds):
    """Return the median and the worst value of each figure of a load."""
    runs = run(version, folder, name, "measure", folder, name, *seeds)
    return {figure: summarize(figure, [run[figure] for run in runs]) for figure in runs[0]}


def cell(values):
    return "{} ({})".format(*(f"{each:,.0f}" if each >= 100 else f"{each:.3g}" for each in values))


def print_row(title, cells, note=""):
    print(f"{title:30}{''.join(f' {each:>22}' for each in cells)}  {note}".rstrip(), flush=True)


def report(name, results, new):
    """Print a load's figures, which `results` has by version. Yield each loss with its version."""
    print(name)
    for figure, values in results[new].items():
        row = {version: figures[figure] for version, figures in results.items()}
        better = [old for old in row if any(map(is_loss, [figure] * 2, row[old], values))]
        if any(map(any, row.values())):
            print_row(f"    {figure}", map(cell, row.values()), "LOSS" if better else "")
        for old in better:
            yield old, f"{name}: {figure} from {cell(row[old])} to {cell(values)}"


def verdict(row):
    return f"{', '.join(row['broken']) or 'passes'}; {row['failed']}"


def report_sweep(name, results, new):
    """Print the totals, and each seed that fails or is a loss. Yield each loss with its version."""
    print(name)
    for title, figure in SWEEP_TOTALS.items():
        print_row(f"    {title}", (f"{sum(map(figure, rows)):,}" for rows in results.values()))
    for each in zip(*results.values(), strict=True):
        rows = dict(zip(results, each, strict=True))
        row = rows[new]
        better = [old for old in rows if is_worse_seed(rows[old], row)]
        if better or any(other["broken"] for other in each):
            print_row(f"    seed {row['seed']}", map(verdict, each), "LOSS" if better else "")
        for old in better:
            yield old, f"{name}: seed {row['seed']} from {verdict(rows[old])} to {verdict(row)}"


def compare(names, olds, new, seeds, sweep_seeds, jobs):
    """Print the table and the losses, and return whether there are any."""
    versions, losses = dict.fromkeys([*olds, new]), {old: [] for old in olds}
    with ExitStack() as stack:
        folders = {version: packages_of(version, stack) for version in versions}
        pool = ThreadPoolExecutor(jobs)
        stack.callback(pool.shutdown, cancel_futures=True)
        futures = {
            (name, version): pool.submit(sweep, version, folder, name, sweep_seeds)
            if name == SWEEP
            else pool.submit(measure, version, folder, name, seeds)
            for name in names
            for version, folder in folders.items()
        }
        print(f"Python {sys.version.split()[0]}, seeds", *seeds)
        print_row("median (worst)", versions)
        for name in names:
            results = {version: futures[name, version].result() for version in versions}
            for old, line in (report_sweep if name == SWEEP else report)(name, results, new):
                losses[old].append(line)
    for old, lines in losses.items():
        print(f"\nLosses of {new} against {old}: {len(lines)}", *lines, sep="\n    ")
    return any(losses.values())


def main(arguments=None):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("loads", nargs="*", help=f"default: all but {' '.join(sorted(OPTIONAL))}")
    parser.add_argument("--old", nargs="*", default=[LAST], help=f"default: {LAST}")
    parser.add_argument("--new", default=CHECKOUT, help="default: this checkout, with its changes")
    parser.add_argument("--seeds", nargs="+", type=int, default=[1, 2, 3], help="default: 1 2 3")
    parser.add_argument(
        "--sweep", nargs=2, type=int, default=[0, 250], metavar=("FIRST", "END"), help="R's seeds"
    )
    parser.add_argument("--jobs", type=int, default=os.cpu_count(), help="default: one per core")
    parser.add_argument("--list", action="store_true", help="only print the names of the loads")
    options = parser.parse_args(arguments)
    if options.jobs < 1:
        parser.error("--jobs must be positive")
    try:
        names = select(options.loads)
        if options.list:
            print(*names, sep="\n")
            return 0
        seeds = options.seeds, options.sweep
        return int(compare(names, options.old, options.new, *seeds, options.jobs))
    except NotMeasured as error:
        print(error, file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
