"""The SQL function `guard`, in an application's transactions."""

import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, nullcontext

import psycopg
import pytest
from psycopg.errors import (
    FeatureNotSupported,
    LockNotAvailable,
    ProgramLimitExceeded,
)
from psycopg.sql import SQL

import shoal
import shoal.sync
from kvstore import Put
from tests.interop.postgresql import ISOLATION_LEVELS, Postgres
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop

NOT_HELD, RETRY = "SH002", "40001"
WAITING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
SLEEPING = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'"


@pytest.fixture(scope="module")
def server():
    with closing(Postgres(fsync="off", max_prepared_transactions=1)) as server:
        yield server


@pytest.fixture
def store(server):
    with shoal.sync.connect(server.url()) as store:
        yield store


@pytest.fixture
def name():
    return f"é'\\%/{uuid.uuid4().hex}"


@pytest.fixture
def pool():
    with ThreadPoolExecutor(2) as pool:
        yield pool


@pytest.fixture
def begin(server, pool):
    """Open a transaction and take its snapshot."""
    with ExitStack() as stack:

        def begin(level="READ COMMITTED"):
            connection = stack.enter_context(closing(server.connect("app")))
            connection.execute(f"BEGIN ISOLATION LEVEL {level}; SELECT 1")
            return connection

        yield begin


def guard(connection, name, token):
    """Return the SQLSTATE of the refusal, or None."""
    try:
        connection.execute("SELECT shoal.guard(%s, %s)", [name, token])
    except psycopg.Error as error:
        return error.sqlstate
    return None


def acquire(store, name):
    (lock := store.lock(name, ttl=600)).acquire()
    return lock


def take_over(store, name, lock):
    lock.release()
    return acquire(store, name)


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
@pytest.mark.parametrize("kind", ["lock", "election"])
def test_only_the_holder_passes(store, begin, name, level, kind):
    with store.lock(name) if kind == "lock" else store.election(name).lead() as hold:
        token = hold.fencing
        for _ in range(2):
            app = begin(level)
            assert guard(app, name, token) is None
            app.execute("COMMIT")
        for wrong in (
            (name, token - 1),
            (name, 0),
            (name, None),
            (name[:-1], token),
            (None, token),
        ):
            assert guard(begin(level), *wrong) == NOT_HELD

    assert guard(begin(level), name, token) == NOT_HELD


def test_a_waiter_does_not_pass(server, store, begin, pool, name):
    with store.lock(name) as hold:
        waiter = pool.submit(lambda: acquire(store, name).release())
        token = wait_until(
            lambda: server.sql(
                "SELECT created FROM shoal.keys WHERE owner IS NOT NULL AND created > %s",
                [hold.fencing],
            )
        )
        assert guard(begin(), name, token) == NOT_HELD
    waiter.result()


UNDOINGS = {
    "savepoint": "SAVEPOINT s; SELECT shoal.guard({0}, {1}); ROLLBACK TO s",
    "nested": "SAVEPOINT s; SAVEPOINT t; SELECT shoal.guard({0}, {1}); RELEASE t; ROLLBACK TO s",
    "exception": """DO $$ BEGIN PERFORM shoal.guard({0}, {1}); RAISE 'undo';
        EXCEPTION WHEN raise_exception THEN END $$""",
}


def guard_and_undo(connection, name, token, how="savepoint"):
    connection.execute(SQL(UNDOINGS[how]).format(name, token))


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
@pytest.mark.parametrize("has_passed_before", [False, True])
@pytest.mark.parametrize("how", UNDOINGS)
def test_a_guard_survives_a_rollback_to_a_savepoint(
    server, store, begin, pool, name, level, has_passed_before, how
):
    token = (lock := acquire(store, name)).fencing
    if has_passed_before:
        server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    guard_and_undo(former := begin(level), name, token, how)
    successor = take_over(store, name, lock).fencing

    (impatient := begin(level)).execute("SET LOCAL lock_timeout = '10ms'")
    assert guard(impatient, name, successor) == LockNotAvailable.sqlstate
    later = pool.submit(guard, begin(level), name, successor)
    wait_until(lambda: later.done() or server.sql(SLEEPING))
    assert guard(begin(), f"{name}2", acquire(store, f"{name}2").fencing) is None
    assert not later.done()
    former.execute("COMMIT")

    assert later.result() == (None if level == "READ COMMITTED" else RETRY)


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
@pytest.mark.parametrize("how", ["plain", "released", "undone", "swept"])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_snapshot_that_lacks_an_earlier_holders_commit_does_not_pass(
    server, store, begin, name, level, how, end
):
    token = (lock := acquire(store, name)).fencing
    server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    former = begin()
    with nullcontext() if how == "plain" else former.transaction(force_rollback=how == "undone"):
        assert guard(former, name, token) is None
    server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    token = take_over(store, name, take_over(store, name, lock)).fencing
    apps = [begin(level), begin(level)]
    former.execute(end)
    if how != "undone":
        former.execute("DISCARD ALL")
    if how == "swept" and end == "COMMIT":
        server.sql("UPDATE shoal.head SET swept = 0")
        store.put("a", b"")
        assert server.sql("SELECT count(*) FROM shoal.guard_passes") == 0

    is_stale = end == "COMMIT" and level != "READ COMMITTED"
    for app in apps:
        assert guard(app, name, token) == (RETRY if is_stale else None)
        app.execute("ROLLBACK")
    assert guard(begin(level), name, token) is None


def test_a_snapshot_must_include_a_transaction_that_passed_during_the_release(
    server, store, begin, pool, name
):
    token = acquire(store, name).fencing
    server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    ticket = store.get(*store.keys(f"{name}.lock/"))
    successor = store.execute(Put(f"{ticket.key}2", owner=ticket.owner)).entry.create_revision
    (release := begin()).execute("DELETE FROM shoal.keys WHERE key = %s", [ticket.key.encode()])
    former = begin()
    assert guard(former, name, token) is None
    release.execute("COMMIT")

    later = pool.submit(guard, begin("REPEATABLE READ"), name, successor)
    wait_until(lambda: later.done() or server.sql(WAITING))
    former.execute("COMMIT")

    assert later.result() == RETRY


def test_a_snapshot_must_include_a_transaction_that_was_prepared_before_a_crash(
    server, store, begin, name
):
    lock = acquire(store, name)
    for end in ("COMMIT", "PREPARE TRANSACTION 'former'"):
        former = begin()
        assert guard(former, name, lock.fencing) is None
        former.execute(end)
    server.restart()
    token = take_over(store, name, lock).fencing
    later = begin("REPEATABLE READ")
    server.sql("COMMIT PREPARED 'former'")

    assert guard(later, name, token) == RETRY


@pytest.mark.parametrize("level", ISOLATION_LEVELS[1:])
def test_unrelated_commits_cause_no_retry(server, store, begin, name, level):
    lock, others = acquire(store, name), [begin(), begin()]
    assert guard(others[0], f"{name}0", acquire(store, f"{name}0").fencing) is None
    guard_and_undo(others[1], f"{name}1", acquire(store, f"{name}1").fencing)
    guard_and_undo(former := begin(), name, lock.fencing)
    former.execute("COMMIT")
    server.sql("SELECT shoal.guard(%s, %s)", [name, lock.fencing])
    token = take_over(store, name, lock).fencing
    later = begin(level)
    for other in others:
        other.execute("COMMIT")
    store.put(name, b"")

    assert guard(later, name, token) is None


def test_many_passes_are_swept_in_parts(server, store):
    count = "SELECT count(*) FROM shoal.guard_passes"
    server.sql("INSERT INTO shoal.guard_passes SELECT 0, generate_series(1, 100001)")
    with server.connect() as admin, admin.transaction():
        admin.execute("""UPDATE shoal.head SET swept = 0; SELECT shoal.apply('[]', NULL, NULL)""")
        assert 0 < admin.execute(count).fetchone()[0] < 100000

    wait_until(lambda: store.put("a", b"") and server.sql(count) == 0)


def test_a_guard_that_was_rolled_back_lasts_until_a_prepared_transaction_ends(store, begin, name):
    lock, app = acquire(store, name), begin()
    guard_and_undo(app, name, lock.fencing)
    app.execute("PREPARE TRANSACTION 'former'")
    app.execute("BEGIN")
    guard_and_undo(app, f"{name}2", acquire(store, f"{name}2").fencing)
    token = take_over(store, name, lock).fencing

    app.execute("SET LOCAL lock_timeout = '10ms'")
    assert guard(app, name, token) == LockNotAvailable.sqlstate
    app.execute("ROLLBACK")
    app.execute("COMMIT PREPARED 'former'")
    assert guard(app, name, token) is None


def test_a_transaction_does_not_wait_for_itself(store, begin, name):
    app = begin()  # like Django's TestCase
    app.execute("SET LOCAL lock_timeout = '1s'")
    for _ in range(3):
        with store.lock(name) as hold:
            guard_and_undo(app, name, hold.fencing)


@pytest.mark.parametrize("awaited", ["row", "guard"])
def test_a_deadlock_with_a_guard_that_was_rolled_back_raises(store, begin, pool, name, awaited):
    names, apps = [name, f"{name}2"], [begin(), begin()]
    locks = [acquire(store, each) for each in names]
    for app, each, lock in zip(apps, names, locks, strict=True):
        if app is apps[0] or awaited == "guard":
            guard_and_undo(app, each, lock.fencing)
    tokens = [take_over(store, *each).fencing for each in zip(names, locks, strict=True)]
    if awaited == "row":
        assert guard(apps[1], names[1], tokens[1]) is None

    outcomes = set(pool.map(guard, apps, names[::-1], tokens[::-1], timeout=60))

    assert {RETRY} <= outcomes <= {RETRY, None}


def test_only_the_last_savepoints_leave_advisory_locks_in_a_session(store, begin, name):
    own = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()"
    app = begin()
    app.execute("SELECT pg_advisory_lock_shared(pg_current_xact_id()::text::int, 1)")
    assert guard(app, name, acquire(store, name).fencing) is None
    assert app.execute(own).fetchone() == (1,)

    for number, end in enumerate(["COMMIT", "ROLLBACK"] * 2):
        app.execute(f"{end}; BEGIN")
        token = acquire(store, f"{name}{number}").fencing
        for _ in range(2):
            guard_and_undo(app, f"{name}{number}", token)
        assert app.execute(own).fetchone() == (3,)


def test_savepoints_cannot_fill_the_lock_table(store, begin, name):
    app, token = begin(), acquire(store, name).fencing
    guard_and_undo(app, f"{name}2", acquire(store, f"{name}2").fencing)
    app.execute("""
        SELECT pg_advisory_lock_shared(pg_current_xact_id()::text::int # 1936224098, n)
        FROM generate_series(1, 999) n""")

    with pytest.raises(ProgramLimitExceeded, match="at most 1,000 names"):
        guard_and_undo(app, name, token)


def test_shared_locks_and_semaphores_are_refused(store, begin, name):
    for hold in (store.lock(name, shared=True), store.semaphore(name, 1)):
        with hold, pytest.raises(FeatureNotSupported, match="needs an exclusive lock"):
            begin().execute("SELECT shoal.guard(%s, %s)", [name, hold.fencing])


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
def test_an_expired_lease_does_not_pass_before_it_is_deleted(server, store, begin, name, level):
    lock = acquire(store, name)
    expire = "UPDATE shoal.leases SET expires = expires + %s"
    server.sql(expire, [-(10**7)])

    assert guard(begin(level), name, lock.fencing) == NOT_HELD
    server.sql(expire, [10**7])


@pytest.mark.essential
@pytest.mark.parametrize("level", ISOLATION_LEVELS)
@pytest.mark.parametrize("has_passed_before", [False, True])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_later_holder_waits_for_a_transaction_that_has_passed(
    server, store, begin, pool, name, level, has_passed_before, end
):
    token = (lock := acquire(store, name)).fencing
    if has_passed_before:
        server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    former = begin(level)
    assert guard(former, name, token) is None
    successor = take_over(store, name, lock).fencing

    later = pool.submit(guard, begin(level), name, successor)
    wait_until(lambda: later.done() or server.sql(WAITING))
    assert not later.done()
    former.execute(end)

    is_stale = end == "COMMIT" and level != "READ COMMITTED"
    assert later.result() == (RETRY if is_stale else None)


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
@pytest.mark.parametrize("has_passed_before", [False, True])
@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK", None])
def test_an_old_snapshot_does_not_pass_after_a_later_holder(
    server, store, begin, name, level, has_passed_before, end
):
    token = (lock := acquire(store, name)).fencing
    if has_passed_before:
        server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    former = begin(level)
    successor = take_over(store, name, lock).fencing
    later = begin()
    assert guard(later, name, successor) is None

    if end is not None:
        later.execute(end)
    former.execute("SET LOCAL lock_timeout = '1s'")

    expected = NOT_HELD if level == "READ COMMITTED" else RETRY
    assert guard(former, name, token) == expected


def test_a_write_that_was_rolled_back_does_not_end_a_hold(server, store, begin, name):
    token = acquire(store, name).fencing
    app = begin("REPEATABLE READ")
    with server.connect() as admin, admin.transaction(force_rollback=True):
        admin.execute("DELETE FROM shoal.keys")

    assert guard(app, name, token) is None


def test_a_hold_that_ends_during_the_wait_does_not_pass(server, store, begin, pool, name):
    lock = acquire(store, name)
    first = begin()
    assert guard(first, name, lock.fencing) is None
    lock = take_over(store, name, lock)
    second = pool.submit(guard, begin(), name, lock.fencing)
    wait_until(lambda: server.sql(WAITING))

    lock.release()
    first.execute("COMMIT")

    assert second.result() == NOT_HELD


@pytest.mark.parametrize("level", ISOLATION_LEVELS[1:])
def test_a_snapshot_from_before_the_hold_asks_for_a_retry(store, begin, name, level):
    app = begin(level)

    assert guard(app, name, acquire(store, name).fencing) == RETRY


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
def test_the_later_transactions_of_a_holder_run_concurrently(server, store, begin, name, level):
    token = acquire(store, name).fencing
    server.sql("SELECT shoal.guard(%s, %s)", [name, token])
    apps = [begin(level) for _ in range(3)]

    for app in apps:
        app.execute("SET LOCAL lock_timeout = '1s'")
        assert guard(app, name, token) is None
    for app in apps:
        app.execute("COMMIT")


def test_timeouts_bound_the_wait_for_a_paused_holder(store, begin, name):
    lock = acquire(store, name)
    paused = begin()
    assert guard(paused, name, lock.fencing) is None
    token = take_over(store, name, lock).fencing

    (later := begin()).execute("SET LOCAL lock_timeout = '10ms'")
    assert guard(later, name, token) == LockNotAvailable.sqlstate

    paused.execute("SET LOCAL idle_in_transaction_session_timeout = '10ms'")
    assert guard(begin(), name, token) is None


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
def test_an_open_transaction_delays_nothing_in_the_store(server, store, begin, name, level):
    with shoal.sync.connect(server.url()) as holder:
        token = acquire(holder, name).fencing
        server.sql("SELECT shoal.guard(%s, %s)", [name, token])
        server.sql("UPDATE shoal.guards SET at = 0")
        app = begin(level)
        assert guard(app, name, token) is None
        app.execute("SELECT shoal.enqueue(%s, 'open', deduplication_key => 'k')", [name])

        assert server.sql("SELECT shoal.apply(%s, NULL, NULL)", [renewal(server)]) == [True]
        server.sql("UPDATE shoal.leases SET expires = 1; UPDATE shoal.head SET due = 1, swept = 0")
        with store.lock(name, timeout=60):
            store.queue(name).put(b"job", deduplication_key="k")
            with store.queue(name).take(timeout=0) as job:
                assert job.value == b"job"
        assert server.sql("SELECT count(*) FROM shoal.guards WHERE fencing = %s", [token]) == 1


def renewal(server):
    return server.sql(
        "SELECT json_build_array(json_build_object('op', 'renew', 'id', encode(owner, 'hex')))"
        "::text FROM shoal.keys WHERE owner IS NOT NULL ORDER BY created DESC"
    )


def test_a_hold_passes_after_a_restart_but_not_after_a_failover():
    def attempt(server, token):
        with server.connect("app") as app:
            return guard(app, "lock", token)

    with closing(Postgres(fsync="off")) as primary, ExitStack() as stack:
        with shoal.sync.connect(primary.url()) as store:
            kept = acquire(store, "lock").fencing
            assert attempt(primary, kept) is None
            primary.restart()
            assert attempt(primary, kept) is None
            standby = stack.enter_context(closing(Postgres(primary, fsync="off")))
            assert attempt(standby, kept) is not None
            standby.kill()
        with shoal.sync.connect(primary.url()) as store:
            store.delete(*store.keys("lock.lock/"))
            lost = acquire(store, "lock").fencing
            assert attempt(primary, lost) is None
        primary.kill()
        standby.start()
        standby.promote()

        assert attempt(standby, kept) == attempt(standby, lost) == NOT_HELD
        with shoal.sync.connect(standby.url()) as store:
            (ticket,) = map(store.get, store.keys("lock.lock/"))
            for token in (kept, lost, ticket.create_revision):
                assert attempt(standby, token) == NOT_HELD
            store.delete(ticket.key)
            assert attempt(standby, acquire(store, "lock").fencing) is None
