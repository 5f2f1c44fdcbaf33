"""`enqueue` and `guard` with clients that are killed and paused at random."""

import multiprocessing
import os
import random
import signal
import time
from contextlib import ExitStack, closing, nullcontext, suppress
from functools import partial
from itertools import pairwise

import psycopg
import pytest

import shoal
import shoal.sync
from tests.interop.postgresql import ISOLATION_LEVELS, PgBouncer, Postgres
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.interop, pytest.mark.real_time]

FAULTS, TTL = 6, 1.0

#: The trigger numbers the writes in the order of their commits.
TABLES = """
DROP SCHEMA IF EXISTS shoal, shop CASCADE;
CREATE SCHEMA shop;
CREATE TABLE shop.orders (id serial);
CREATE TABLE shop.confirmed (id int);
CREATE TABLE shop.writes (token bigint, number bigint);
CREATE TABLE shop.commits (place serial, token bigint, number bigint);
CREATE FUNCTION shop.record() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    PERFORM pg_advisory_xact_lock(1);
    INSERT INTO shop.commits (token, number) VALUES (NEW.token, NEW.number);
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER record AFTER INSERT ON shop.writes INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION shop.record();
"""

CONTEXT = multiprocessing.get_context("forkserver")


@pytest.fixture(scope="module")
def server():
    CONTEXT.set_forkserver_preload([__name__, "shoal.runtime.remote.postgresql.backend"])
    with closing(Postgres(fsync="off")) as server:
        yield server


@pytest.fixture(params=["direct", "PgBouncer"])
def url(request, server):
    with server.connect("app") as db:
        db.execute(TABLES)
    with ExitStack() as stack:
        route = server
        if request.param == "PgBouncer":
            route = stack.enter_context(closing(PgBouncer(server, size=12)))
        stack.enter_context(shoal.sync.connect(route.url()))
        yield route.url().partition("?")[0]


class Clients:
    """Processes that each call a function with a seeded generator, and restart when killed."""

    def __init__(self, rng, functions, *arguments):
        self._rng, self._functions, self._arguments = rng, functions, arguments
        self.processes = [self._start(each) for each in functions]

    def _start(self, function):
        process = CONTEXT.Process(
            target=function, args=(random.Random(self._rng.random()), *self._arguments)
        )
        process.start()
        return process

    def strike(self, place, is_over, *, may_kill=True):
        """Kill a process, or pause it until `is_over()` for at most three seconds."""
        process = self.processes[place]
        if may_kill and self._rng.random() < 0.3:
            self.kill(place)
            self.processes[place] = self._start(self._functions[place])
            return
        os.kill(process.pid, signal.SIGSTOP)
        deadline = time.monotonic() + 3
        wait_until(lambda: is_over() or time.monotonic() > deadline)
        time.sleep(self._rng.uniform(0, 0.3))
        assert process.exitcode is None
        os.kill(process.pid, signal.SIGCONT)

    def wait(self, condition):
        wait_until(lambda: condition() or not all(it.is_alive() for it in self.processes))
        assert all(it.is_alive() for it in self.processes)

    def kill(self, place):
        self.processes[place].kill()
        self.processes[place].join()

    def close(self):
        for place in range(len(self.processes)):
            self.kill(place)


def connect(url):
    return psycopg.connect(url, autocommit=True, prepare_threshold=None)


def place_orders(rng, url):
    db = connect(url)
    while True:
        db.execute(f"BEGIN ISOLATION LEVEL {rng.choice(ISOLATION_LEVELS)}")
        for _ in range(rng.randint(1, 2)):
            (id_,) = db.execute("INSERT INTO shop.orders DEFAULT VALUES RETURNING id").fetchone()
            options = rng.choice([0, 0, 0.05]), rng.choice([None, f"{id_}"])
            db.execute("SELECT shoal.enqueue('mail', %s, %s, %s)", [f"{id_}", *options])
            time.sleep(rng.uniform(0, 0.1))
        db.execute(rng.choice(["COMMIT", "COMMIT", "ROLLBACK"]))


def confirm_orders(rng, url):
    with shoal.sync.connect(url) as store, connect(url) as db:
        while True:
            with suppress(shoal.LockLost), store.queue("mail", ttl=TTL).take() as job:
                time.sleep(rng.uniform(0, 0.02))
                db.execute("INSERT INTO shop.confirmed VALUES (%s)", [int(job.value)])


def test_exactly_the_committed_orders_get_their_jobs(server, url, seed):
    def column(table):
        return set(server.sql(f"SELECT ARRAY(SELECT id FROM shop.{table})"))

    rng, functions = random.Random(seed), [place_orders] * 3 + [confirm_orders] * 2
    with closing(Clients(rng, functions, url)) as clients, shoal.sync.connect(url) as store:
        for _ in range(FAULTS):
            goal = len(column("confirmed")) + 4
            clients.strike(rng.randrange(5), lambda n=goal: len(column("confirmed")) > n)
            clients.wait(lambda n=goal: len(column("confirmed")) > n + 2)
        for place in range(3):
            clients.kill(place)
        active = "SELECT count(*) FROM pg_locks WHERE relation = 'shop.orders'::regclass"
        wait_until(lambda: server.sql(active) == 0)
        wait_until(lambda: not store.keys("mail/jobs.delayed/") and not store.keys("mail/jobs/"))

    orders = column("orders")
    assert column("confirmed") == orders
    assert len(orders) < max(orders), "no order was rolled back"


def write_rows(rng, url, holder, levels, is_guarded, undoes=False):
    def write(db, token):
        db.execute(f"BEGIN ISOLATION LEVEL {rng.choice(levels)}; SELECT 1")
        time.sleep(rng.uniform(0, 0.02))
        if is_guarded:
            has_savepoint = rng.random() < 0.5
            with db.transaction(force_rollback=undoes) if has_savepoint else nullcontext():
                db.execute("SELECT shoal.guard('ledger', %s)", [token])
        (count,) = db.execute("SELECT count(*) FROM shop.writes").fetchone()
        db.execute("INSERT INTO shop.writes VALUES (%s, %s)", [token, count + 1])
        if rng.random() < 0.15:  # the hold ends as if it had expired
            for ticket in map(store.get, store.keys("ledger.lock/")):
                if ticket and ticket.create_revision == token:
                    store.delete(ticket.key)
            time.sleep(rng.uniform(0, 0.1))
        time.sleep(rng.uniform(0, 0.02))
        db.execute("COMMIT")

    with shoal.sync.connect(url) as store, connect(url) as db:
        while True:
            with suppress(shoal.LockLost), store.lock("ledger", ttl=TTL) as hold:
                if token := hold.fencing:
                    holder.value = os.getpid()
                    for _ in range(rng.randint(2, 6)):
                        try:
                            write(db, token)
                        except psycopg.Error as error:
                            if error.sqlstate not in {"SH002", "40001"}:
                                raise
                            db.rollback()


def late_writes(server, url, seed, faults, levels, *, is_guarded):
    """Return the first writes that committed after one of a later holder."""

    def tokens():
        return server.sql("SELECT ARRAY(SELECT token FROM shop.commits ORDER BY place)")

    rng, holder = random.Random(seed), CONTEXT.RawValue("q")
    # A guard that was rolled back relies on its session, so that process is only paused.
    functions = [partial(write_rows, undoes=True), write_rows, write_rows]
    with closing(Clients(rng, functions, url, holder, levels, is_guarded)) as clients:
        for _ in range(faults):
            pids = [it.pid for it in clients.processes]
            victim = (
                holder.value if holder.value in pids and rng.random() < 0.8 else rng.choice(pids)
            )
            place = pids.index(victim)
            clients.strike(place, lambda pid=victim: holder.value != pid, may_kill=place > 0)
            goal = len(tokens()) + 10
            clients.wait(lambda n=goal: len(tokens()) > n)
            if late := [pair for pair in pairwise(tokens()) if pair[0] > pair[1]]:
                return late
    assert len(set(tokens())) > 1
    return []


@pytest.mark.parametrize("level", [*ISOLATION_LEVELS, "mixed"])
def test_guarded_transactions_follow_and_see_those_of_earlier_holders(server, url, seed, level):
    levels = ISOLATION_LEVELS if level == "mixed" else [level]

    assert late_writes(server, url, seed, FAULTS // 2, levels, is_guarded=True) == []
    numbers = server.sql("SELECT ARRAY(SELECT number FROM shop.commits ORDER BY place)")
    assert numbers == list(range(1, len(numbers) + 1))


def test_a_write_without_the_guard_commits_after_one_of_a_later_holder(server, url):
    assert late_writes(server, url, 0, 60, ISOLATION_LEVELS, is_guarded=False)
