"""The rate of one `RaftClient`, through the leader, a follower, or each server in turn.

    python -m tests.benchmarks.bench_client [--rounds 3] [--seconds 1] [--callers 1 16 256]

Three processes run the counter of `bench_service`, with synced logs. The client runs in a fourth,
and makes aiohttp POSTs without TLS: one for each command, or with `batch=True`. Each caller waits
for a result before its next command. A cell has the medians of the rounds: commands per second, and
the 99th percentile of their latency.
"""

import argparse
import asyncio
import json
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from itertools import cycle, product
from statistics import median

from aiohttp import ClientSession, TCPConnector, web

from shoal.drivers import RaftClient
from tests.benchmarks.bench_service import COMMAND, WARM_UP, Total, running, summary
from tests.support.ports import free_place, free_port


async def serve(own, ports, directory):
    async def execute(request):
        return web.Response(body=await server.execute(await request.read()))

    async with running(Total(), own, list(ports), directory) as server:
        (front := web.Application()).router.add_post("/", execute)
        await (site := web.AppRunner(front, access_log=None)).setup()
        await web.TCPSite(site, "127.0.0.1", ports[own], backlog=1024).start()
        await server.ready()
        print(server.leader, flush=True)
        await asyncio.Event().wait()


async def measure(ports, callers, batch, seconds):
    async def post(_, data):
        async with http.post(f"http://127.0.0.1:{next(turns)}", data=data) as response:
            return await response.read()

    async def call(end):
        while (begun := time.monotonic()) < end:
            await client.submit(COMMAND)
            latencies.append(time.monotonic() - begun)

    turns, http = cycle(ports), ClientSession(connector=TCPConnector(limit=0))
    async with http, RaftClient(["balancer"], post, batch=batch) as client:
        for duration in WARM_UP, seconds:
            latencies, start = [], time.monotonic()
            await asyncio.gather(*(call(start + duration) for _ in range(callers)))
        return summary(latencies, start)


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=1)
    parser.add_argument("--callers", type=int, nargs="+", default=[1, 16, 256])
    options, ports = parser.parse_args(), {free_place(): free_port() for _ in range(3)}
    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        servers = []
        for own, port in ports.items():
            arguments = json.dumps([own, ports, f"{folder}/{port}"])
            command = [sys.executable, "-m", __spec__.name, "serve", arguments]
            servers.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
            stack.callback(stack.enter_context(servers[-1]).kill)
        [leader] = {ports[server.stdout.readline().strip()] for server in servers}
        routes = [leader], [min({*ports.values()} - {leader})], ports.values()
        print("| Callers | `batch` | Leader | Follower | Each in turn |\n|--:|---|--:|--:|--:|")
        for callers, batch in product(options.callers, (False, True)):
            rounds = [
                [asyncio.run(measure(route, callers, batch, options.seconds)) for route in routes]
                for _ in range(options.rounds)
            ]
            cells = (map(median, zip(*each, strict=True)) for each in zip(*rounds, strict=True))
            row = ("{:,.0f} ({:.1f} ms) |".format(*each) for each in cells)
            print(f"| {callers} | {batch} |", *row)


if __name__ == "__main__":
    asyncio.run(serve(*json.loads(sys.argv[2]))) if sys.argv[1:2] == ["serve"] else main()
