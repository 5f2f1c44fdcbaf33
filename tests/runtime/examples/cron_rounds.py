"""Kills and pauses three `examples/runtime/cron.py` processes in turn, and checks their output.

    python -m tests.runtime.examples.cron_rounds --rounds 60 --seed 1

The checks are that no second's job runs twice, that the run count never decreases, and that every
acknowledged claim is in the store at the end.
"""

from __future__ import annotations

import argparse
import asyncio
import logging
import multiprocessing
import os
import re
import runpy
import signal
import sys
import tempfile
import time
from itertools import pairwise
from pathlib import Path
from random import Random

from attrs import frozen

from shoal import Node
from tests.support.ports import free_place

NAMES = ("n1", "n2", "n3")
CRON = Path(__file__).parents[3] / "examples" / "runtime" / "cron.py"

#: Seconds within which there are new runs, whatever was done to the processes before.
TIMEOUT = 60.0

#: Each process is a copy of this one, which has everything imported: most of a start's time.
COPIES = multiprocessing.get_context("fork")

_LINE = re.compile(r"(n\d) does run (\d+), of second (\d+)")


@frozen
class Run:
    """One job run, as reported by a process."""

    name: str
    count: int
    second: int


def run_cron(folder: Path, name: str, *arguments: str) -> None:
    """Run one cron process in `folder`, with its output redirected to a file."""
    os.chdir(folder)
    # Whole lines, also where the environment wants none kept back: we may be killed at any moment.
    sys.stdout = sys.stderr = Path(f"{name}.log").open("a", buffering=1)  # noqa: SIM115
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    sys.argv = [str(CRON), name, *arguments]
    runpy.run_path(str(CRON), run_name="__main__")


class Crons:
    """The three cron processes and their output."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self.addresses = [free_place() for _ in NAMES]
        self._processes: dict[str, multiprocessing.process.BaseProcess] = {}

    def start(self) -> None:
        """Start every process that is not running."""
        for name, address in zip(NAMES, self.addresses, strict=True):
            if name not in self._processes:
                work = (self._folder, name, address, *self.addresses)
                self._processes[name] = COPIES.Process(target=run_cron, args=work)
                self._processes[name].start()

    def kill(self, *names: str) -> None:
        """Kill the named processes simultaneously, as `kill -9` does."""
        for name in names:
            self._processes[name].kill()
        for name in names:
            process = self._processes.pop(name)
            process.join()
            assert process.exitcode == -signal.SIGKILL, f"{name} had ended: {self.logs()}"

    def pause(self, name: str, seconds: float) -> None:
        """Pause a process for `seconds`."""
        pid = self._processes[name].pid
        assert pid is not None
        os.kill(pid, signal.SIGSTOP)
        time.sleep(seconds)
        os.kill(pid, signal.SIGCONT)

    def runs(self) -> list[Run]:
        """Return all reported runs, sorted by run count."""
        found = []
        for name in NAMES:
            path = self._folder / f"{name}.log"
            for who, count, second in _LINE.findall(path.read_text() if path.exists() else ""):
                found.append(Run(who, int(count), int(second)))
        return sorted(found, key=lambda run: run.count)

    def wait_for_run(self) -> None:
        """Wait until another run is reported."""
        until, before = time.monotonic() + TIMEOUT, len(self.runs())
        while len(self.runs()) == before:
            assert time.monotonic() < until, f"no run in time: {self.logs()}"
            time.sleep(0.05)

    def logs(self) -> str:
        """Return the end of each process's log."""
        return "\n".join((self._folder / f"{name}.log").read_text()[-2000:] for name in NAMES)


def play(folder: Path, rounds: int, seed: int) -> list[Run]:
    """Inject `rounds` faults and return the runs; raise if a run was lost or repeated."""
    rng, crons = Random(seed), Crons(folder)
    crons.start()
    try:
        crons.wait_for_run()
        for _ in range(rounds):
            victims = rng.sample(NAMES, rng.choice((1, 1, 2, 3)))
            if rng.random() < 0.25:
                leader = crons.runs()[-1].name
                crons.pause(rng.choice((leader, victims[0])), rng.choice((0.3, 2.5)))
            else:
                crons.kill(*victims)
            crons.start()
            if rng.random() < 0.6:
                crons.wait_for_run()
            else:  # strike again before all is well
                time.sleep(rng.uniform(0.0, 1.0))
        crons.wait_for_run()
        told = crons.runs()[-1]
        count, second = asyncio.run(read_runs(crons.addresses))
        assert count >= told.count, f"a run that was claimed is lost: {told}"
        assert second >= told.second, f"a run that was claimed is lost: {told}"
    finally:
        crons.kill(*NAMES)
    runs = crons.runs()
    for earlier, later in pairwise(runs):
        assert earlier.count < later.count, f"the count went back: {earlier}, {later}"
        assert earlier.second < later.second, f"a second's job ran twice: {earlier}, {later}"
    return runs


async def read_runs(addresses: list[str]) -> tuple[int, int]:
    """Return the run count and the last run's second from the store."""
    async with Node("judge", bind="127.0.0.1:0", join=addresses) as node:
        entry = await node.get("runs")
        assert entry is not None
        second, count = map(int, entry.value.split())
        return count, second


def main() -> None:
    """Parse the command line and run the rounds."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=60)
    parser.add_argument("--seed", type=int, default=1)
    options = parser.parse_args()
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as folder:
        runs = play(Path(folder), options.rounds, options.seed)
    seconds = time.monotonic() - began
    print(f"{options.rounds} rounds in {seconds:.0f} s: {len(runs)} runs, none lost or done twice")


if __name__ == "__main__":
    main()
