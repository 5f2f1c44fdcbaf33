"""Loads on three `RaftDriver`s and their `RaftClient`s, on the model of `bench_overload`.

Unless a load says otherwise, `apply` takes 20 ms, a round trip 0.6 ms and a sync 1 ms.
"""

import asyncio
import logging
from functools import partial

from tests.benchmarks import bench_overload, bench_slow_server
from tests.benchmarks.overload_model import (
    LOOP,
    Callers,
    Cluster,
    command,
    now,
    raft_clients,
    simulate,
)
from tests.benchmarks.release.figures import of_calls

HEALTHY, OVERLOADS = {}, {}


def measure(script, seed):
    """Like `simulate`, but raise if a callback or a caller fails, or the load does not end."""

    def on_error(loop, context):
        if "exception" in context:
            errors.append(context["exception"])

    async def run():
        LOOP.set_exception_handler(on_error)
        logging.disable(logging.WARNING)  # `simulate` has disabled errors too.
        try:
            async with asyncio.timeout(600):
                return await script()
        finally:
            if errors:
                raise errors[0]

    errors = []
    return simulate(run, seed)


def load(name, table=HEALTHY):
    return lambda script: table.setdefault(name, partial(measure, script))


async def figures(callers):
    await callers.settle()
    return of_calls([(outcome, end - start) for start, end, outcome in callers.calls])


async def burst(targets, count, *make, **options):
    (callers := Callers(targets, *make, **options)).burst(count)
    return await figures(callers)


async def stream(targets, rate, seconds, *make, **options):
    await (callers := Callers(targets, *make, **options)).offer(rate, seconds)
    return await figures(callers)


async def pool(targets, workers, seconds):
    start = now()
    (callers := Callers(targets)).loop(workers, seconds)
    await asyncio.sleep(seconds)
    return await figures(callers) | {"calls a second": callers.goodput(start, start + seconds)}


async def goodput(callers, times):
    """Return the goodput from the tenth second of an overload."""
    start = now()
    await callers.offer(50 * times, 25)
    return {"goodput %": 100 * callers.goodput(start + 10, now()) / 50}


# --- healthy loads


@load("D1 gather 2,000 of 1.5 ms at a follower")
async def _():
    return await burst((await Cluster(0.0015)).follower, 2000)


@load("D2 gather 600 reads, 30 ms apart")
async def _():
    return await burst((await Cluster(0.0001, delay=0.015)).all, 600, method="query")


@load("D3 60 % of capacity, 150 ms apart")
async def _():
    return await stream((await Cluster(0.005, delay=0.075)).all, 120, 5)


@load("D4 commands of 10 kB, the disks slow to 0.6 s")
async def _():
    (cluster := await Cluster(0.001)).set_sync(0.6)
    return await stream(cluster.all, 30, 10, partial(command, 10_000))


@load("D5 pool of 360")
async def _():
    return await pool((await Cluster()).all, 360, 15)


@load("D6 80 % of capacity, commands of 1 and 190 ms")
async def _():
    return await stream((await Cluster()).all, 40, 10, bench_overload.mixed)


@load("D7 a follower restarts under load, 30 ms apart")
async def _():
    cluster = await Cluster(0.01, delay=0.015)
    calls = LOOP.create_task(stream(cluster.all[:2], 40, 8))
    server, start = await cluster.restart(cluster.all[2], 4), now()
    await server.query(command())
    return {"first read ms": 1000 * (now() - start)} | await calls


@load("D8 cold start with 300 entries, 30 ms apart")
async def _():
    cluster = await Cluster(0.005, delay=0.015)
    await burst(cluster.leader, 300)
    restarts = [cluster.restart(server, 1) for server in cluster.all]
    return await burst(await asyncio.gather(*restarts), 150)


@load("D9 a new client gathers 500, 70 ms apart")
async def _():
    return await burst(raft_clients(await Cluster(0.001, delay=0.035))[:1], 500)


@load("D10 clients, 30 ms apart")
async def _():
    return await stream(raft_clients(await Cluster(0.001, delay=0.015)), 100, 4)


@load("D11 clients behind one address, 150 ms apart")
async def _():
    cluster = await Cluster(0.005, delay=0.075)
    return await stream(raft_clients(cluster, cluster.all), 60, 6)


@load("D12 clients, the disks slow to 0.6 s")
async def _():
    (cluster := await Cluster(0.005)).set_sync(0.6)
    return await stream(raft_clients(cluster), 40, 10)


@load("D13 pool of 100 on one client")
async def _():
    return await pool(raft_clients(await Cluster())[:1], 100, 10)


@load("D14 clients, the leader crashes, 30 ms apart")
async def _():
    cluster = await Cluster(0.005, delay=0.015)
    calls = LOOP.create_task(stream(raft_clients(cluster), 40, 10))
    await asyncio.sleep(2)
    await cluster.restart(cluster.leader[0], 3)
    return await calls


# --- overloads


@load("O7 RaftDriver, twice, callers wait 2 s and try three times", OVERLOADS)
async def _():
    return await goodput(Callers((await Cluster()).all, **bench_overload.IMPATIENT), 2)


@load("O8 RaftClient, twice", OVERLOADS)
async def _():
    return await goodput(Callers(raft_clients(await Cluster())), 2)


@load("O12 a follower freezes behind a balancer, 48 callers on 10 costly connections", OVERLOADS)
async def _():
    options = {"callers": 48, "connections": 10, "pause": 0, "handshake": 0.05}
    share, *_ = await bench_slow_server.run("is frozen", "follower", "balancer", **options)
    return {"goodput %": 100 * share}
