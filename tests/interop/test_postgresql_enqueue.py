"""The SQL function `enqueue`, in an application's transactions."""

import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress

import psycopg
import pytest
from psycopg.types.json import Jsonb

import shoal
import shoal.sync
from kvstore import Get
from shoal import txn
from shoal.runtime.remote.postgresql import hints
from tests.interop.postgresql import ISOLATION_LEVELS, PgBouncer, Postgres
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def server():
    with closing(Postgres(fsync="off", max_prepared_transactions=1)) as server:
        yield server


@pytest.fixture(scope="module")
def store(server):
    with shoal.sync.connect(server.url()) as store:
        yield store


@pytest.fixture
def queue(store):
    return store.queue(f"é'\\%/{uuid.uuid4().hex}")


@pytest.fixture
def app(server):
    with server.connect("app") as connection:
        yield connection


@pytest.fixture
def other(server):
    with server.connect("app") as connection:
        yield connection


def enqueue(connection, name, value, **options):
    named = "".join(f", {option} => %s" for option in options)
    call = f"SELECT shoal.enqueue(%s, %s{named})"
    return connection.execute(call, [name, value, *options.values()]).fetchone()[0]


def drain(queue):
    values = []
    with suppress(shoal.LockTimeout):
        while True:
            with queue.take(timeout=0) as job:
                values.append(job.value)
    return values


@pytest.mark.essential
@pytest.mark.parametrize("level", ISOLATION_LEVELS)
def test_a_job_exists_exactly_if_its_transaction_commits(app, queue, level):
    for value, end in (("lost", "ROLLBACK"), ("kept", "COMMIT")):
        app.execute(f"BEGIN ISOLATION LEVEL {level}")
        id_ = enqueue(app, queue.name, value)
        with app.transaction(force_rollback=True):
            enqueue(app, queue.name, "in a savepoint")
        assert queue.size() == 0
        app.execute(end)

    assert queue.size() == 1
    with queue.take(timeout=0) as job:
        assert (job.id, job.value, job.attempt) == (id_, b"kept", 1)


def test_a_savepoint_that_added_the_first_job_can_be_rolled_back(app, queue):
    with app.transaction():
        with app.transaction(force_rollback=True):
            enqueue(app, queue.name, "lost")
        with app.transaction():
            enqueue(app, queue.name, "kept")

    assert drain(queue) == [b"kept"]


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_prepared_transaction_adds_its_job_when_it_commits(app, other, queue, end):
    app.execute("BEGIN")
    enqueue(app, queue.name, "prepared")
    app.execute("PREPARE TRANSACTION 'order'")
    enqueue(other, queue.name, "other")
    assert drain(queue) == [b"other"]

    other.execute(f"{end} PREPARED 'order'")

    assert drain(queue) == [b"prepared"] * (end == "COMMIT")


def test_values_and_their_order_are_kept(app, queue):
    values = ["", "\\x00 é", bytes(range(256)), bytes(512 << 10), *map(str, range(30))]
    with app.transaction():
        for value in values:
            enqueue(app, queue.name, value)

    assert drain(queue) == [it if isinstance(it, bytes) else it.encode() for it in values]


def test_a_transaction_may_commit_after_later_ones(app, other, queue):
    with app.transaction():
        enqueue(app, queue.name, "slow")
        for _ in range(3):
            enqueue(other, queue.name, "fast")
            assert drain(queue) == [b"fast"]

    assert drain(queue) == [b"slow"]


def test_a_large_transaction_is_counted_whole_and_delays_no_other_key(app, server, store, queue):
    app.execute("SELECT shoal.enqueue(%s, n::text) FROM generate_series(1, 3500) n", [queue.name])

    store.put("unrelated", b"")
    assert server.sql("SELECT count(*) FROM shoal.incoming") > 2000
    assert queue.size() == 3500


def test_a_large_transaction_loses_no_job_if_the_clock_goes_back(app, queue):
    with app.transaction():
        add = "SELECT shoal.enqueue(%s, n::text) FROM generate_series(1, 2500) n"
        app.execute(add, [queue.name])
        app.execute("UPDATE shoal.incoming SET at = at - interval '1h' WHERE random() < 0.6")

    assert queue.size() == 2500


def test_a_window_that_ends_among_committed_jobs_admits_another(app, store, queue):
    options = {"deduplication_key": "k", "deduplication_window": 3600}
    watch = store.watch_all(f"{queue.name}/jobs.added/", after=store.put("a", b"").mod_revision)
    app.execute("BEGIN ISOLATION LEVEL SERIALIZABLE")
    ids = []
    for value in ("first", "duplicate", "second", "duplicate"):
        app.execute("UPDATE shoal.incoming SET at = at - interval '40 min'")
        ids.append(enqueue(app, queue.name, value, **options))
    app.execute("COMMIT")

    assert drain(queue) == [b"first", b"second"]
    assert next(watch).entry.value.decode() == ids[2]


@pytest.mark.parametrize("delay", [0, 3600])
def test_a_job_can_be_cancelled_by_its_id(app, queue, delay):
    assert queue.cancel(enqueue(app, queue.name, "job", delay=delay))
    assert queue.size() == 0


def test_a_delayed_job_waits(app, queue):
    enqueue(app, queue.name, "much later", delay=3600)
    enqueue(app, queue.name, "now", delay=-5)
    assert drain(queue) == [b"now"]

    began = app.execute("SELECT clock_timestamp()").fetchone()[0]
    enqueue(app, queue.name, "soon", delay=0.3)
    with queue.take(timeout=60) as job:
        waited = app.execute("SELECT clock_timestamp()").fetchone()[0] - began
        assert job.value == b"soon"
    assert waited.total_seconds() >= 0.299


@pytest.mark.parametrize("level", ISOLATION_LEVELS)
def test_duplicates_are_dropped(app, other, queue, level):
    for connection in (app, other):
        connection.execute(f"BEGIN ISOLATION LEVEL {level}")
    ids = [enqueue(it, queue.name, "first", deduplication_key="é") for it in (app, app, other)]
    for connection in (app, other):
        connection.execute("COMMIT")

    assert queue.put(b"from Python", deduplication_key="é") == ids[0]
    assert enqueue(app, queue.name, "again", deduplication_key="é") == ids[0]
    assert drain(queue) == [b"first"]


def test_a_job_that_was_rolled_back_is_no_duplicate(app, other, queue):
    with app.transaction(force_rollback=True):
        enqueue(app, queue.name, "lost", deduplication_key="k")
        enqueue(other, queue.name, "kept", deduplication_key="k")

    assert drain(queue) == [b"kept"]


def test_deduplication_covers_put_and_ends_with_its_window(app, store, queue):
    queue.put(b"from Python", deduplication_key="put")
    enqueue(app, queue.name, "duplicate", deduplication_key="put")
    enqueue(app, queue.name, "first", deduplication_key="k", deduplication_window=0.05)
    wait_until(lambda: len(store.keys(f"{queue.name}/jobs.added/")) == 1)
    enqueue(app, queue.name, "second", deduplication_key="k")

    assert drain(queue) == [b"from Python", b"first", b"second"]


@pytest.mark.parametrize(
    ("arguments", "problem"),
    [
        ("'', 'v'", "name of a queue"),
        ("NULL, 'v'", "name of a queue"),
        ("repeat('é', 975), 'v'", "name of a queue"),
        ("'q', NULL", "must not be null"),
        ("'q', repeat('v', 524289)", "524289 bytes"),
        ("'q', 'v', 'NaN'", "delay"),
        ("'q', 'v', 'Infinity'", "delay"),
        ("'q', 'v', deduplication_key => ''", "deduplication_key"),
        ("'q', 'v', deduplication_window => 0", "deduplication_window"),
        ("'q', 'v', deduplication_window => NULL", "deduplication_window"),
    ],
)
def test_invalid_arguments_are_refused(app, store, arguments, problem):
    with pytest.raises(psycopg.errors.InvalidParameterValue, match=problem):
        app.execute(f"SELECT shoal.enqueue({arguments})")


def test_a_job_with_the_longest_name_and_value_can_be_dead_lettered(app, store):
    name = uuid.uuid4().hex.ljust(1948, "q")
    queue = store.queue(name, retry=shoal.RetryPolicy(max_attempts=1))
    enqueue(app, name, bytes(512 << 10), delay=0.001, deduplication_key="k")

    with suppress(KeyError), queue.take(timeout=60):
        raise KeyError

    assert len(store.keys(f"{name}/jobs.dead/")) == 1


@pytest.mark.parametrize("is_pooled", [False, True])
def test_an_idle_worker_starts_a_job_without_waiting_for_a_recheck(
    server, app, queue, monkeypatch, is_pooled
):
    monkeypatch.setattr(hints, "LISTENING_INTERVAL", 600)

    def take():
        with worker.queue(queue.name, ttl=600).take(timeout=60) as job:
            return job.value

    with (
        closing(PgBouncer(server)) as pooler,
        shoal.sync.connect((pooler if is_pooled else server).url()) as worker,
        ThreadPoolExecutor(1) as pool,
    ):
        taken, watches = pool.submit(take), worker._original._backend._hints
        wait_until(lambda: watches._watches and watches._alarm)
        changed = next(iter(watches._watches))
        enqueue(app, queue.name, "job")

        assert taken.result() == b"job"
        assert changed.done()


def test_a_poll_names_a_queue_whose_job_is_behind_a_large_transaction(app, store, queue):
    poll = [{"op": "hint", "since": store.put(queue.name, b"").mod_revision}]
    with app.transaction(force_rollback=True):
        app.execute("SELECT shoal.enqueue('a', repeat('v', 500000)) FROM generate_series(1, 12)")
        enqueue(app, queue.name, "job")
        (results,) = app.execute("SELECT shoal.apply(%s, NULL, NULL)", [Jsonb(poll)]).fetchone()

    *_, next_poll, keys = results[0][1]
    assert next_poll <= 1000
    assert f"{queue.name}/jobs".encode().hex() in keys


def test_only_the_reads_that_cover_a_new_job_wait_for_a_commit(server, app):
    with shoal.sync.connect(server.url("reads")) as store:
        before = store.put("a", b"").mod_revision
        store.put("a", b"1")
        reads = [
            lambda key: key in store.keys(""),
            store.get,
            lambda key: store.transact(txn.get("a"), when=[txn.exists(key)]),
        ]
        for finds in reads:
            (id_,) = app.execute("SELECT reads.enqueue('mail', 'job')").fetchone()
            assert list(store.keys("a")) == ["a"]
            assert store.read(Get("a", revision=before)).entry.value == b""
            assert server.sql("SELECT count(*) FROM reads.incoming") == 1
            assert finds(f"mail/jobs/{id_}")


def test_a_waiting_watch_sees_a_new_job(app, store, queue):
    watches = store._original._backend._hints
    watch = store.watch_all(f"{queue.name}/jobs/", after=store.put(queue.name, b"").mod_revision)
    with ThreadPoolExecutor(1) as pool, closing(watch):
        event = pool.submit(next, watch)
        wait_until(lambda: watches._watches and watches._alarm and not watches._alarm.done())
        enqueue(app, queue.name, "job")

        assert event.result(15).entry.value == b"job"  # sooner than the watch's own timeout


def test_a_slow_commit_delays_no_other_commit():
    """Only the first transaction waits for the standby, which does not exist."""
    waiting = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    with ThreadPoolExecutor(1) as pool, closing(Postgres(fsync="off")) as server:
        with shoal.sync.connect(server.url()) as store:
            store.put("a", b"")
        server.settings["synchronous_standby_names"] = "missing"
        server.restart()
        server.sql("CHECKPOINT")  # the checkpointer applies the setting
        with server.connect("app") as other:
            other.execute("SET synchronous_commit = local; SET lock_timeout = '1s'")
            slow = pool.submit(server.sql, "SELECT shoal.enqueue('mail', 'slow')")
            wait_until(lambda: server.sql(waiting))

            enqueue(other, "mail", "fast")
            other.execute("SELECT shoal.apply('[]', NULL, NULL)")

            assert other.execute("SELECT count(*) FROM shoal.keys").fetchone() == (2,)
            assert not slow.done()


def test_a_trigger_adds_jobs_whatever_the_search_path(app, queue):
    app.execute("""
        CREATE TABLE orders (id int, queue text);
        CREATE FUNCTION confirm() RETURNS trigger LANGUAGE plpgsql SET search_path = '' AS $$
            BEGIN PERFORM shoal.enqueue(NEW.queue, NEW.id::text); RETURN NULL; END $$;
        CREATE CONSTRAINT TRIGGER confirm AFTER INSERT ON orders INITIALLY DEFERRED
            FOR EACH ROW EXECUTE FUNCTION confirm()""")

    app.execute("INSERT INTO orders VALUES (1, %(it)s), (2, %(it)s)", {"it": queue.name})

    assert drain(queue) == [b"1", b"2"]


def test_overloads_in_the_search_path_are_not_called(app, store, queue):
    app.execute("""
        CREATE SCHEMA compat; SET search_path = compat;
        CREATE FUNCTION convert_to(text, text) RETURNS bytea RETURN 'wrong'::bytea""")

    with store.lock(queue.name) as hold:
        app.execute("SELECT shoal.guard(%s, %s)", [queue.name, hold.fencing])
        enqueue(app, queue.name, "job")

    assert drain(queue) == [b"job"]


def test_jobs_survive_a_failover_before_any_client_has_seen_them():
    with closing(Postgres(fsync="off")) as primary:
        with shoal.sync.connect(primary.url()) as store:
            primary.sql("SELECT shoal.enqueue('mail', 'seen')")
            assert store.queue("mail").size() == 1
        with closing(Postgres(primary, fsync="off")) as standby, primary.connect("app") as app:
            primary.require_standby()
            primary.sql("SELECT shoal.enqueue('mail', 'unseen')")
            app.execute("BEGIN; SELECT shoal.enqueue('mail', 'open')")
            primary.kill()
            app.close()
            standby.promote()
            standby.sql("SELECT shoal.enqueue('mail', 'later')")

            with shoal.sync.connect(standby.url()) as store:
                assert drain(store.queue("mail")) == [b"seen", b"unseen", b"later"]
