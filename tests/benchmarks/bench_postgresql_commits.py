"""An application's orders with and without `enqueue`, when commits are slow.

    python -m tests.benchmarks.bench_postgresql_commits [SECONDS [RATE]]

`commit_delay` imitates the network disk or the synchronous standby of a managed database. pgbench
offers RATE orders a second on 32 connections, or as many as possible if RATE is 0. Meanwhile, eight
workers finish a backlog of empty jobs, and ten other clients each hold a lock.
"""

import logging
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import shoal.sync
from tests.interop.postgresql import Postgres

STATEMENTS = {"no": "SELECT 1", "yes": "SELECT shoal.enqueue('mail', 'confirm')"}


def measure(server, statement, seconds, rate):
    """Return the orders and the jobs per second, and the number of lost locks."""
    with server.connect("app") as db:
        db.execute("DROP SCHEMA IF EXISTS shoal CASCADE; DROP TABLE IF EXISTS orders")
        db.execute("CREATE TABLE orders (id serial)")
    script = f"BEGIN;\nINSERT INTO orders DEFAULT VALUES;\n{statement};\nCOMMIT;\n"
    flags = ["-n", "-f-", "-c32", f"-T{seconds}", *[f"-R{rate}"] * bool(rate)]
    with ExitStack() as stack:
        worker, *others = (stack.enter_context(shoal.sync.connect(server.url())) for _ in range(11))
        queue, stop, done = worker.queue("mail"), threading.Event(), []
        queue.put_many([b""] * 600 * seconds)
        locks = [store.lock(f"lock{number}") for number, store in enumerate(others)]
        for lock in locks:
            lock.acquire()
        pool, began = stack.enter_context(ThreadPoolExecutor(1)), time.monotonic()
        work = pool.submit(queue.work, lambda job: done.append(job.id), concurrency=8, stop=stop)
        stack.callback(work.result)
        stack.callback(stop.set)
        report = server.run("pgbench", *flags, server.url().partition("?")[0], input=script)
        orders = float(re.search(r"tps = ([\d.]+)", report)[1])
        return orders, len(done) / (time.monotonic() - began), sum(not it.is_held for it in locks)


def main(seconds=15, rate=400):
    logging.disable(logging.WARNING)
    print("| Commit, ms | `enqueue` | Orders per second | Jobs per second | Lost locks |")
    print("|--:|---|--:|--:|--:|")
    for delay in (5, 10):
        with closing(Postgres(commit_delay=1000 * delay, commit_siblings=0)) as server:
            for name, statement in STATEMENTS.items():
                orders, jobs, lost = measure(server, statement, seconds, rate)
                print(f"| {delay} | {name} | {orders:,.0f} | {jobs:,.0f} | {lost} |")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
