"""Commands a second of three server processes: `RaftDriver`, hashicorp/raft and PySyncObj.

    python -m tests.benchmarks.bench_service [--rounds 5] [--seconds 2] [--callers 1 64 512]

The servers use TCP on loopback, without TLS. Commands have 256 bytes, and the callers run in the
leader's process. After a second of warm-up, a round counts the completed commands. The systems
alternate, and the figures are medians.

Shoal has the transport of `examples/service` and a `LogDirectory`. hashicorp/raft has its own
transport and BoltDB; it needs Debian's golang-go, golang-github-hashicorp-raft-dev and
golang-github-hashicorp-raft-boltdb-dev. Both sync their logs before they answer. PySyncObj has a
journal file, which it does not sync, and timers that are tuned for speed.
"""

import argparse
import asyncio
import os
import select
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median

COMMAND = bytes(256)


class Total:
    value = 0

    def apply(self, index, command):
        self.value += len(command)
        return b"ok"

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


async def shoal_server(own, directory, callers, seconds, places):
    from examples.service.transport import Transport  # noqa: PLC0415
    from shoal.disk import LogDirectory  # noqa: PLC0415
    from shoal.drivers import RaftDriver  # noqa: PLC0415

    async def call(end):
        done = 0
        while time.monotonic() < end:
            await server.submit(COMMAND)
            done += 1
        return done

    addresses = {place: ("127.0.0.1", int(place.rpartition(":")[2])) for place in places}
    transport = Transport(addresses[own], None, None)
    server = RaftDriver(Total(), own, LogDirectory(directory), send=transport.send, initial=places)
    transport.addresses, transport.on_message = addresses, server.receive
    async with transport, server:
        while server.leader != own:  # noqa: ASYNC110
            await asyncio.sleep(0.1)
        for length in 1, seconds:
            start = time.monotonic()
            done = sum(await asyncio.gather(*(call(start + length) for _ in range(callers))))
        print(round(done / (time.monotonic() - start)), flush=True)
        await asyncio.sleep(60)


def pysyncobj_server(own, directory, callers, seconds, places):
    from pysyncobj import FAIL_REASON, SyncObj, SyncObjConf, replicated  # noqa: PLC0415

    class Replicated(SyncObj):
        value = 0

        @replicated
        def add(self, command):
            self.value += len(command)
            return b"ok"

    def on_result(_, error):
        nonlocal done
        done += error == FAIL_REASON.SUCCESS
        total.add(COMMAND, callback=on_result)

    files = {"journalFile": f"{directory}.log", "fullDumpFile": f"{directory}.dump"}
    config = SyncObjConf(**files, autoTickPeriod=0.001, appendEntriesPeriod=0.002)
    total, done = Replicated(own, [place for place in places if place != own], config), 0
    while not total._isLeader():
        time.sleep(0.1)
    for _ in range(callers):
        total.add(COMMAND, callback=on_result)
    time.sleep(1)
    start, before = time.monotonic(), done
    time.sleep(seconds)
    print(round((done - before) / (time.monotonic() - start)), flush=True)
    time.sleep(60)


def serve(system, number, directory, callers, seconds, *places):
    arguments = places[int(number)], directory, int(callers), float(seconds), places
    if system == "shoal":
        asyncio.run(shoal_server(*arguments))
    else:
        pysyncobj_server(*arguments)


def rate(program, callers, seconds):
    from tests.support.ports import free_place  # noqa: PLC0415

    places = [free_place() for _ in range(3)]
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        outputs = []
        for number in range(3):
            words = [str(number), f"{folder}/{number}", str(callers), str(seconds), *places]
            server = subprocess.Popen(
                [*program, *words], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
            )
            stack.enter_context(server)
            stack.callback(server.kill)
            outputs.append(server.stdout)
        ready, _, _ = select.select(outputs, [], [], 30 + seconds)
        return int(ready[0].readline())


def build_go(folder):
    source = Path(__file__).with_name("peers") / "hashicorp_service.go"
    environment = os.environ | {"GO111MODULE": "off", "GOPATH": "/usr/share/gocode"}
    subprocess.run(["go", "build", "-o", f"{folder}/server", source], env=environment, check=True)
    return [f"{folder}/server"]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2)
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 64, 512])
    options = parser.parse_args()
    own = [sys.executable, "-m", "tests.benchmarks.bench_service", "serve"]
    with tempfile.TemporaryDirectory() as folder:
        programs = {"hashicorp/raft": build_go(folder)}
        programs |= {"Shoal": [*own, "shoal"], "PySyncObj": [*own, "pysyncobj"]}
        for callers in options.callers:
            rates = {name: [] for name in programs}
            for _ in range(options.rounds):
                for name, program in programs.items():
                    rates[name].append(rate(program, callers, options.seconds))
            for name, found in rates.items():
                ratio = median(found) / median(rates["hashicorp/raft"])
                spread = f"{min(found):,} to {max(found):,}"
                print(f"{callers:4} {name:15} {median(found):8,.0f} ({ratio:.2f}), {spread}")


if __name__ == "__main__":
    serve(*sys.argv[2:]) if sys.argv[1:2] == ["serve"] else main()
