"""Thousands of real clients with mutual TLS, at the servers of `examples/reports`.

    python -m tests.benchmarks.bench_tls_crowd [crash] [restart] [start] [--clients 3000]

Nothing is scaled or modelled. Each client is a `RaftClient` with the connection pool of
`client.py`, and increments its own key every 5 s. The clients first connect twelve at a time. Each
round has a new cluster, and one of these events:

    crash      The leader is killed, and stays down.
    restart    All servers are killed, and start again after 2 s.
    start      All clients start at once instead.

    recovery   seconds from the event until every 5 s have 90 % of the usual writes, for 15 s
    /ready     the longest wait for a server's /ready, of one check a second
    TLS check  the same for a query on a new connection to the clients' port, with a limit of 30 s

In the end, each key must count every acknowledged increment once, and at most those of unknown
outcome besides.

It needs Linux and two idle cores. All servers share the first core, so each is slower than on a
host of its own. All clients share the second, which real ones would not. If their event loop lags
by nearly their retry timeout of 1 s, they delay the recovery themselves.
"""

import argparse
import asyncio
import gc
import logging
import multiprocessing
import os
import resource
import runpy
import tempfile
import time
from asyncio import sslproto
from contextlib import AsyncExitStack, chdir, suppress
from itertools import pairwise
from pathlib import Path

import aiohttp

import kvstore as kv
from raft.sessions import CommandFailed
from shoal.drivers import RaftClient
from tests.support.guide_service import Service
from tests.support.waiting import wait_until

EVENTS = ("crash", "restart", "start")
#: Seconds between a client's writes, and for which the rate must hold.
EVERY, STEADY = 5, 15


class Crowd:
    """The clients, in a process of their own. The arrays are shared with it."""

    def __init__(self, urls, size):
        self.urls, self.size, self.lag = urls, size, multiprocessing.RawValue("d")
        self.acknowledged, self.possible = (multiprocessing.RawArray("i", size) for _ in range(2))
        self.open_session = runpy.run_path("client.py")["open_session"]

    async def connect(self, stack, **options):
        async def call(name, data):
            async with http.post(f"{self.urls[name]}/execute", data=data) as response:
                response.raise_for_status()
                return await response.read()

        http = await stack.enter_async_context(self.open_session())
        return await stack.enter_async_context(RaftClient(self.urls, call, **options))

    def run(self, at_once, core):
        os.sched_setaffinity(0, {core})
        logging.disable()
        gc.disable()  # Separate clients would not pause together,
        sslproto.SSLProtocol.max_size = 16384  # nor clear 256 KiB each on one core.
        asyncio.run(self._run(asyncio.Semaphore(at_once)))

    async def _run(self, gate):
        async with AsyncExitStack() as stack, asyncio.TaskGroup() as tasks:
            for number, client in enumerate([await self.connect(stack) for _ in range(self.size)]):
                tasks.create_task(self._write(client, number, gate))
            while True:
                due = time.monotonic() + 0.05
                await asyncio.sleep(0.05)
                self.lag.value = max(self.lag.value, time.monotonic() - due)

    async def _write(self, client, number, gate):
        command, phase = kv.encode_command(kv.Increment(str(number))), number * 0.618034 % 1 * EVERY
        await gate.acquire()
        while True:
            self.possible[number] += 1
            try:
                await client.submit(command)
            except CommandFailed as error:
                self.possible[number] -= not error.indeterminate
            else:
                self.acknowledged[number] += 1
                if self.acknowledged[number] == 1:
                    gate.release()
            await asyncio.sleep((phase - time.monotonic()) % EVERY)

    async def wrong_keys(self):
        async def is_wrong(number):
            result = kv.decode_result(await client.submit(kv.encode_command(kv.Get(str(number)))))
            count = int(result.entry.value) if result.entry else 0
            return not self.acknowledged[number] <= count <= self.possible[number]

        async with AsyncExitStack() as stack:
            client = await self.connect(stack, batch=True, request_timeout=120)
            return sum(await asyncio.gather(*map(is_wrong, range(self.size))))


def recovery(totals, usual):
    """Return the first second from which the rate holds, given the total at each second."""
    is_well = [new - old >= 0.9 * usual for old, new in zip(totals, totals[EVERY:], strict=False)]
    windows = STEADY - EVERY + 1
    starts = range(len(is_well) - windows + 1)
    return next((start for start in starts if all(is_well[start : start + windows])), None)


async def observe(crowd, ready_url, tls_url, limit):
    """Return the total of the writes at each second, and the longest waits of the two checks."""

    async def check(kind, method, url, data=None):
        began = time.monotonic()
        with suppress(aiohttp.ClientError, TimeoutError):
            async with asyncio.timeout(30), crowd.open_session() as http:
                await (await http.request(method, url, data=data)).read()
        waits[kind] = max(waits[kind], time.monotonic() - began)

    totals, waits, began = [sum(crowd.acknowledged)], [0, 0], time.monotonic()
    async with asyncio.TaskGroup() as tasks:
        while len(totals) <= limit + STEADY and recovery(totals, crowd.size) is None:
            tasks.create_task(check(0, "GET", ready_url))
            tasks.create_task(check(1, "POST", tls_url, kv.encode_command(kv.Get("0"))))
            await asyncio.sleep(began + len(totals) - time.monotonic())
            totals.append(sum(crowd.acknowledged))
    return totals, waits


def url_of(port):
    return f"https://127.0.0.1:{port}"


async def cause(event, service, leader):
    for name in {"crash": leader, "restart": "abc", "start": ""}[event]:
        service.processes[name].kill()
    if event == "restart":
        await asyncio.sleep(2)
        for name in "abc":
            service.start(name)


async def measure(event, service, crowd, limit):
    leader = service.leader("a")
    port = service.ports[min({*"abc"} - {leader})]
    urls = f"http://127.0.0.1:{port + 2}/ready", f"{url_of(port + 3)}/query"
    crowd.lag.value = 0
    found, _ = await asyncio.gather(observe(crowd, *urls, limit), cause(event, service, leader))
    return found


def run(event, clients, limit, backlog=None, core=None):
    """Return the recovery, the percentages in each 5 s, the checks' waits, and the clients' lag."""
    core = max(os.sched_getaffinity(0)) if core is None else core
    with (
        tempfile.TemporaryDirectory() as folder,
        chdir(folder),
        Service(Path(folder), extended=True) as service,
    ):
        if backlog:
            routes = Path("routes.py")
            routes.write_text(routes.read_text().replace("backlog=8", f"backlog={backlog}"))
        for name in "abc":
            service.start(name)
        service.wait_until_ready(*"abc")
        crowd = Crowd({name: url_of(service.ports[name] + 3) for name in "abc"}, clients)
        process = multiprocessing.get_context("fork").Process(
            target=crowd.run, args=[clients if event == "start" else 12, core]
        )
        process.start()
        try:
            wait_until(lambda: any(crowd.possible))
            if event != "start":
                wait_until(lambda: all(crowd.acknowledged))
                time.sleep(EVERY)
            totals, waits = asyncio.run(measure(event, service, crowd, limit))
        finally:
            process.kill()
            process.join()
        assert (wrong := asyncio.run(crowd.wrong_keys())) == 0, f"{wrong} keys have a wrong count"
    shares = [round(100 * (new - old) / clients) for old, new in pairwise(totals[::EVERY])]
    return recovery(totals, clients), shares, waits, crowd.lag.value


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("events", nargs="*", default=EVENTS[:2], help=", ".join(EVENTS))
    parser.add_argument("--clients", type=int, default=3000)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--limit", type=int, default=60, help="the longest recovery, in seconds")
    parser.add_argument("--backlog", type=int, help="instead of that in routes.py")
    options = parser.parse_args()
    first, *others = sorted(os.sched_getaffinity(0))
    if not others or not set(options.events) <= set(EVENTS):
        parser.error(f"it needs two cores, and events among {EVENTS}")
    os.sched_setaffinity(0, {first})  # The servers inherit it.
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    print("| Event | Recovery, s | % in each 5 s | /ready, s | TLS check, s | Clients' lag, s |")
    for event in options.events:
        for _ in range(options.rounds):
            found = run(event, options.clients, options.limit, options.backlog, others[0])
            seconds, shares, (ready, tls), lag = found
            seconds = f"over {options.limit}" if seconds is None else seconds
            print(
                f"| {event} | {seconds} | {shares} | {ready:.1f} | {tls:.1f} | {lag:.1f} |",
                flush=True,
            )


if __name__ == "__main__":
    main()
