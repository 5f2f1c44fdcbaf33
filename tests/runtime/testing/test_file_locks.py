"""Threads wait for SQLite's locks and for `fcntl.flock` in virtual time."""

import fcntl
import sqlite3
import threading
import time
from contextlib import closing
from pathlib import Path

import pytest

from shoal.testing import CannotSimulate
from shoal.testing.sim.fault_plan import Fault
from tests.runtime.testing.support import failure, simulate

INSERT = "insert into t values (2)"


def connect(**options):
    database = sqlite3.connect("db", **options)
    database.execute("pragma synchronous = off")
    return database


def hold(sql, seconds=1.0):
    """Execute `sql` in another thread's transaction, and commit after `seconds`."""

    def work():
        with closing(connect()) as database, database:
            database.execute("begin")
            database.execute(sql).fetchall()
            time.sleep(seconds)

    threading.Thread(target=work).start()
    time.sleep(0.001)


def outcome(action, held="insert into t values (1)", seconds=1.0, mode="delete", **options):
    """Run `action` while a lock is held; return the result, the duration and the final rows."""

    def program():
        with closing(connect(**options)) as database:
            database.executescript(f"pragma journal_mode = {mode}; create table t (x)")
            if held:
                hold(held, seconds)
            start = time.monotonic()
            try:
                action(database)
                database.commit()
                print("ok")
            except sqlite3.OperationalError as error:
                print(error)
            print(int(time.monotonic() - start + 0.01))
            database.rollback()
            time.sleep(10)
            print(*(x for (x,) in database.execute("select x from t")))

    return simulate(program).printed


def in_with_block(database):
    with database:
        database.execute(INSERT)


class CustomCursor(sqlite3.Cursor):
    def execute(self, *args):
        return super().execute(*args)


class CustomConnection(sqlite3.Connection):
    def cursor(self, factory=CustomCursor):
        return super().cursor(factory)


WRITES = {
    "execute": lambda database: database.execute(INSERT),
    "cursor": lambda database: database.cursor().execute(INSERT),
    "many": lambda database: database.executemany("insert into t values (?)", iter([(2,)])),
    "script": lambda database: database.executescript(INSERT),
    "transaction": lambda database: database.executescript(f"begin; {INSERT}; /* ; */ commit;"),
    "with": in_with_block,
}


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize(
    "options",
    [{}, {"mode": "wal"}, {"isolation_level": "immediate"}, {"factory": CustomConnection}],
)
def test_a_writer_waits_for_another_writer(write, options):
    assert outcome(WRITES[write], **options) == ["ok", "1", "1 2"]


@pytest.mark.parametrize("write", WRITES)
@pytest.mark.parametrize("level", ["", None])
def test_a_commit_waits_for_a_reader(write, level):
    assert outcome(WRITES[write], "select * from t", isolation_level=level) == ["ok", "1", "2"]


@pytest.mark.parametrize("write", WRITES)
def test_the_busy_timeout_expires_in_virtual_time(write):
    assert outcome(WRITES[write], seconds=8, timeout=3) == ["database is locked", "3", "1"]


def test_a_with_block_rolls_back_if_the_commit_times_out():
    def action(database):
        with pytest.raises(sqlite3.OperationalError):
            in_with_block(database)
        assert not database.in_transaction

    assert outcome(action, "select * from t", seconds=8) == ["ok", "5", ""]


def test_a_pragma_reads_and_sets_the_busy_timeout():
    def action(database):
        for _ in range(2):
            assert database.execute("pragma busy_timeout").fetchall() == [(5000,)]
        database.executescript("-- shorter\nPRAGMA busy_timeout = 2000;")
        assert database.execute("pragma busy_timeout").fetchall() == [(2000,)]
        database.execute(INSERT)

    assert outcome(action, seconds=8) == ["database is locked", "2", "1"]


@pytest.mark.parametrize("mode", ["delete", "wal"])
def test_upgrading_a_read_transaction_fails_immediately(mode):
    def action(database):
        database.execute("begin")
        database.execute("select * from t").fetchall()
        database.execute(INSERT)

    assert outcome(action, mode=mode) == ["database is locked", "0", "1"]


def test_executemany_resumes_at_the_row_that_failed():
    def rows():
        yield from [(5,), (6,)]
        hold("insert into t values (1)")
        yield from [(7,), (8,)]

    def action(database):
        assert database.executemany("insert into t values (?)", rows()).rowcount == 4

    assert outcome(action, held=None, isolation_level=None) == ["ok", "1", "5 6 1 7 8"]


def test_executescript_resumes_at_the_statement_that_failed():
    script = """
        create temp table u (x);
        create temp trigger r after insert on u when new.x = 1
        begin insert into u values (';'); end;
        insert into u values (1);
        insert into t select x from u
    """
    assert outcome(lambda database: database.executescript(script)) == ["ok", "1", "1 1 ;"]


def test_a_process_can_be_killed_while_a_thread_waits_for_sqlite():
    def program():
        database = connect(timeout=100)
        database.execute("create table if not exists t (x)")
        print("started")
        hold(INSERT, 100)
        database.execute(INSERT)

    assert simulate(program, Fault(5, "process", "n1", 1), seconds=9).printed == ["started"] * 2


def lock_in_threads(operation, seconds):
    def work():
        with Path("lock").open("w") as file:
            fcntl.flock(file, operation)
            print(int(time.monotonic() - start + 0.001))
            time.sleep(seconds)

    start = time.monotonic()
    threads = [threading.Thread(target=work) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()


@pytest.mark.parametrize(
    ("operation", "times"), [(fcntl.LOCK_EX, ["0", "2", "5"]), (fcntl.LOCK_SH, ["0"] * 3)]
)
def test_flock_returns_as_soon_as_the_lock_is_free(operation, times):
    assert simulate(lambda: lock_in_threads(operation, 2.5)).printed == times


def test_a_process_can_be_killed_while_threads_wait_for_flock():
    def program():
        lock_in_threads(fcntl.LOCK_EX, 100)

    assert simulate(program, Fault(5, "process", "n1", 1)).printed == ["0", "0"]


def test_a_coroutine_cannot_wait_for_flock():
    async def program():
        with Path("lock").open("w") as first, Path("lock").open("w") as second:  # noqa: ASYNC230
            fcntl.flock(first, fcntl.LOCK_EX)
            with pytest.raises(BlockingIOError):
                fcntl.flock(second, fcntl.LOCK_EX | fcntl.LOCK_NB)
            fcntl.flock(second, fcntl.LOCK_EX)

    assert isinstance(failure(program), CannotSimulate)
