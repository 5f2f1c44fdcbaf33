"""The work queue beside procrastinate and pgqueuer, on one local PostgreSQL with `fsync`.

    python -m tests.benchmarks.bench_postgresql_queue [ROUNDS [JOBS]]

Two processes of eight workers finish a backlog of empty jobs. The queues take turns, and the table
has the medians. A round is timed from its first job to its last. CPU time is read from /proc.
"""

import asyncio
import os
import sys
import time
from collections import defaultdict
from contextlib import AsyncExitStack, ExitStack, closing, suppress
from multiprocessing import get_context
from pathlib import Path
from statistics import median

import shoal
from tests.interop.postgresql import PgBouncer, Postgres

PROCESSES, WORKERS = 2, 8


async def with_shoal(stack, url, handle):
    queue = (await stack.enter_async_context(shoal.connect(url))).queue("mail")

    async def work():
        with suppress(shoal.LockTimeout):
            while True:
                async with queue.take(timeout=0):
                    await handle()

    async def drain():
        await asyncio.gather(*(work() for _ in range(WORKERS)))

    return None, lambda jobs: queue.put_many([b""] * jobs), drain


async def with_procrastinate(stack, url, handle):
    import procrastinate  # noqa: PLC0415 - optional

    connector = procrastinate.PsycopgConnector(conninfo=url, max_size=WORKERS)
    app = await stack.enter_async_context(procrastinate.App(connector=connector).open_async())
    task = app.task(name="mail")(handle)
    return (
        app.schema_manager.apply_schema_async,
        lambda jobs: task.batch_defer_async(*[{}] * jobs),
        lambda: app.run_worker_async(concurrency=WORKERS, wait=False),
    )


async def with_pgqueuer(stack, url, handle):
    import asyncpg  # noqa: PLC0415 - optional
    import pgqueuer  # noqa: PLC0415
    from pgqueuer.types import QueueExecutionMode  # noqa: PLC0415

    connection = await asyncpg.connect(url)
    stack.push_async_callback(connection.close)
    queries = pgqueuer.Queries.from_asyncpg_connection(connection)

    async def drain():
        manager = pgqueuer.QueueManager(queries)
        manager.entrypoint("mail")(handle)
        await manager.run(  # the largest batch that it allows for this many workers
            batch_size=WORKERS // 2, max_concurrent_tasks=WORKERS, mode=QueueExecutionMode.drain
        )

    def fill(jobs):
        return queries.enqueue(["mail"] * jobs, [None] * jobs, [0] * jobs)

    return queries.install, fill, drain


async def serve(pipe, queues):
    """Execute the parent's requests, and respond with the time of each job."""
    times = []

    async def handle(_job=None):
        times.append(time.monotonic())

    async with AsyncExitStack() as stack:
        steps = {name: await start(stack, url, handle) for name, (start, url) in queues.items()}
        while request := await asyncio.to_thread(pipe.recv):
            name, step, *arguments = request
            if (run := steps[name][("install", "fill", "drain").index(step)]) is not None:
                await run(*arguments)
            pipe.send(times)
            times.clear()


def child(pipe, queues):
    asyncio.run(serve(pipe, queues))


def cpu_seconds(pid):
    """Return the CPU time of a process and its children."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            fields = path.read_text().rpartition(")")[2].split()
            if pid in {int(path.parent.name), int(fields[1])}:
                ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def compare(server, queues, rounds, jobs):
    context, pipes, clients = get_context("spawn"), [], []

    def ask(request, pipes):
        for pipe in pipes:
            pipe.send(request)
        return [each for pipe in pipes for each in pipe.recv()]

    def cpu():
        return sum(cpu_seconds(it.pid) for it in clients), cpu_seconds(server.process.pid)

    for _ in range(PROCESSES):
        ours, theirs = context.Pipe()
        pipes.append(ours)
        clients.append(context.Process(target=child, args=(theirs, queues), daemon=True))
        clients[-1].start()
        theirs.close()
    for name in queues:
        ask((name, "install"), pipes[:1])
    figures = defaultdict(list)
    for name in [*queues] * rounds:
        ask((name, "fill", jobs), pipes[:1])
        server.sql("VACUUM ANALYZE")
        before, times = cpu(), ask((name, "drain"), pipes)
        assert len(times) == jobs, (name, len(times))
        costs = (1000 * (now - then) / jobs for now, then in zip(cpu(), before, strict=True))
        figures[name].append((jobs / (max(times) - min(times)), *costs))
    for pipe, client in zip(pipes, clients, strict=True):
        pipe.send(None)
        client.join()
    return figures


def main(rounds=5, jobs=1500):
    with ExitStack() as stack:
        server = stack.enter_context(closing(Postgres()))
        pooler = stack.enter_context(closing(PgBouncer(server)))
        url = server.url().partition("?")[0]
        queues = {
            "Shoal": (with_shoal, server.url()),
            "Shoal through PgBouncer": (with_shoal, pooler.url("pooled")),
            "procrastinate": (with_procrastinate, url),
            "pgqueuer": (with_pgqueuer, url),
        }
        print("PostgreSQL", server.sql("SHOW server_version"), end="\n\n")
        print("| Queue | Jobs per second | Client CPU, ms per job | Server CPU, ms per job |")
        print("|---|--:|--:|--:|")
        for name, figures in compare(server, queues, rounds, jobs).items():
            rate, client, database = map(median, zip(*figures, strict=True))
            print(f"| {name} | {rate:,.0f} | {client:.2f} | {database:.2f} |")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
