"""`shoal.connect` compared with plain psycopg, on one local PostgreSQL with its default durability.

    python -m tests.benchmarks.bench_postgresql [ROUNDS]

The two take turns, and the table has the medians. Concurrent callers share one Shoal client, but
each has its own psycopg connection. The baseline is an upsert and a select by primary key.
"""

import asyncio
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, ExitStack, closing
from itertools import count
from statistics import median

import psycopg

import shoal
import shoal.sync
from tests.interop.postgresql import PgBouncer, Postgres, Proxy

#: Seconds for each client in one round, and for the count of an idle client's statements.
SECONDS, IDLE_SECONDS = 0.3, 30

UPSERT = "INSERT INTO plain VALUES (%s, %s) ON CONFLICT (key) DO UPDATE SET value = excluded.value"
SELECT = "SELECT value FROM plain WHERE key = %s"

_numbers = count()


def row():
    """Return one of 1,000 keys, and a new value of 100 bytes."""
    number = next(_numbers)
    return f"key/{number % 1000}", b"%100d" % number


def blocking_rate(calls):
    def repeat(call):
        done = 0
        while time.perf_counter() < began + SECONDS:
            call(*row())
            done += 1
        return done

    began = time.perf_counter()
    with ThreadPoolExecutor(len(calls)) as pool:
        return sum(pool.map(repeat, calls)) / (time.perf_counter() - began)


async def async_rate(calls):
    async def repeat(call):
        done = 0
        while time.perf_counter() < began + SECONDS:
            await call(*row())
            done += 1
        return done

    began = time.perf_counter()
    return sum(await asyncio.gather(*map(repeat, calls))) / (time.perf_counter() - began)


def plain_calls(connection):
    """Return the put and the get of a psycopg connection."""

    async def get(key, _):
        return await (await connection.execute(SELECT, [key])).fetchone()

    def blocking_get(key, _):
        return connection.execute(SELECT, [key]).fetchone()

    is_async = isinstance(connection, psycopg.AsyncConnection)
    return lambda *row: connection.execute(UPSERT, row), get if is_async else blocking_get


async def compare(server, rounds):
    url = server.url().partition("?")[0]
    async with AsyncExitStack() as stack:
        blocking = [stack.enter_context(psycopg.connect(url, autocommit=True)) for _ in range(16)]
        blocking[0].execute("CREATE TABLE plain (key text PRIMARY KEY, value bytea)")
        connect, enter = psycopg.AsyncConnection.connect, stack.enter_async_context
        apis = {
            "blocking": (stack.enter_context(shoal.sync.connect(url)), blocking),
            "asyncio": (
                await enter(shoal.connect(url)),
                [await enter(await connect(url, autocommit=True)) for _ in range(16)],
            ),
        }
        for _ in range(1000):
            blocking[0].execute(UPSERT, each := row())
            apis["blocking"][0].put(*each)
        print("| API | Operation | Callers | Shoal, per s | psycopg, per s | Ratio |")
        print("|---|---|--:|--:|--:|--:|")
        for api, (store, connections) in apis.items():
            ours = store.put, lambda key, _, store=store: store.get(key)
            for callers, (at, name) in (
                (n, it) for n in (1, 16) for it in enumerate(("put", "get"))
            ):
                both = [ours[at]] * callers, [plain_calls(it)[at] for it in connections[:callers]]
                rates = [
                    [await async_rate(it) if api == "asyncio" else blocking_rate(it) for it in both]
                    for _ in range(rounds)
                ]
                own, plain = map(median, zip(*rates, strict=True))
                cells = f"{own:,.0f} | {plain:,.0f} | {own / plain:.2f}"
                print(f"| {api} | {name} | {callers} | {cells} |")


async def handoff(url):
    """Return the median seconds from the start of a release until another client has the lock."""
    async with shoal.connect(url) as one, shoal.connect(url) as two:
        holder, waiter, times = one.lock("handoff"), two.lock("handoff"), []
        await holder.acquire()

        async def acquire(lock):
            await lock.acquire()
            return time.perf_counter()

        for _ in range(60):
            waiting = asyncio.create_task(acquire(waiter))
            await asyncio.sleep(0.05)
            began = time.perf_counter()
            await holder.release()
            times.append(await waiting - began)
            holder, waiter = waiter, holder
        await holder.release()
    return median(times)


def idle_rates(routes):
    """Return the statements per second of clients that hold a lock with the default `ttl`."""
    with ExitStack() as stack:
        proxies = [stack.enter_context(closing(Proxy(each))) for each in routes]
        for number, proxy in enumerate(proxies):
            store = stack.enter_context(shoal.sync.connect(proxy.url()))
            stack.enter_context(store.lock(f"idle{number}"))
        time.sleep(6)  # until polling has slowed down
        before = [proxy.statements for proxy in proxies]
        time.sleep(IDLE_SECONDS)
        return [(it.statements - n) / IDLE_SECONDS for it, n in zip(proxies, before, strict=True)]


def main(rounds=7):
    with closing(Postgres()) as server, closing(PgBouncer(server)) as pooler:
        print("PostgreSQL", server.sql("SHOW server_version"), end="\n\n")
        asyncio.run(compare(server, rounds))
        routes = {"direct": server, "PgBouncer": pooler}
        print("\n| Route | Lock handoff, ms | Statements per s of an idle holder |\n|---|--:|--:|")
        for (name, route), idle in zip(routes.items(), idle_rates(routes.values()), strict=True):
            print(f"| {name} | {1000 * asyncio.run(handoff(route.url())):.1f} | {idle:.2f} |")


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
