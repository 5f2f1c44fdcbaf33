"""The upgrade of a schema that an older release has created."""

import os
import subprocess
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg
import pytest

import shoal
import shoal.sync
from shoal.runtime.remote.postgresql import pool
from shoal.runtime.remote.postgresql.schema import LEVEL, grant_sql, install_sql, level_sql
from tests.interop.postgresql import PASSWORD, Postgres
from tests.support.releases import unpack
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop

#: The release that creates each old level.
CODE = {1: "0.4.0", 3: "0.5.0"}

FROM_LEVEL_1 = pytest.mark.parametrize("old_level", [1], indirect=True)
FROM_LEVEL_3 = pytest.mark.parametrize("old_level", [3], indirect=True)


@pytest.fixture(scope="module")
def server():
    with closing(Postgres(fsync="off")) as server:
        server.sql(f"CREATE ROLE guest LOGIN PASSWORD '{PASSWORD}'")
        yield server


@pytest.fixture(scope="module", params=CODE)
def old_level(request):
    return request.param


@pytest.fixture(scope="module")
def old(tmp_path_factory, old_level):
    """The options that make a Python process run the old code."""
    folder = unpack(tmp_path_factory.mktemp("release"), CODE[old_level])
    return {"cwd": folder, "env": os.environ | {"PYTHONPATH": str(folder)}}


@pytest.fixture(scope="module")
def old_sql(old):
    command = [sys.executable, "-m", "shoal", "postgresql", "sql", "--role", "guest"]
    return subprocess.check_output(command, text=True, **old)


@pytest.fixture
def schema(server, old_sql):
    """An old schema that `app` owns, and that `guest` may use."""
    name = f"s{uuid.uuid4().hex}"
    with server.connect("app") as connection:
        connection.execute(old_sql.replace('"shoal"', f'"{name}"'))
    return name


def level(server, schema):
    return server.sql(level_sql(schema))


def test_calls_that_wait_during_the_upgrade_are_retried(server, schema):
    waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'"
    with (
        shoal.sync.connect(server.url(schema, "guest")) as writer,
        shoal.sync.connect(server.url(schema, "guest")) as reader,
        server.connect() as admin,
        ThreadPoolExecutor(2) as threads,
    ):
        assert writer.put("a", b"1") == reader.get("a")
        with admin.transaction():
            admin.execute(install_sql(schema))
            put, get = threads.submit(writer.put, "b", b""), threads.submit(reader.get, "a")
            wait_until(lambda: server.sql(waiting) + get.done() >= 2)

        assert (put.result().version, get.result().value) == (1, b"1")


def test_many_clients_upgrade_at_once(server, schema, caplog):
    def use(_):
        url = f"{server.url(schema)}&options=-cdefault_transaction_isolation%3Dserializable"
        with shoal.sync.connect(url) as store:
            return store.increment("n")

    with ThreadPoolExecutor(6) as threads:
        assert sorted(threads.map(use, range(6))) == [1, 2, 3, 4, 5, 6]
    assert level(server, schema) == LEVEL
    assert "deadlock" not in caplog.text


def test_a_restricted_role_works_before_and_after_the_upgrade(
    server, schema, old_level, caplog, monkeypatch
):
    monkeypatch.setattr(pool, "UPGRADE_PAUSES", (0.05, 0.05))
    server.sql(f"REVOKE EXECUTE ON ALL ROUTINES IN SCHEMA {schema} FROM PUBLIC")
    server.sql("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC")
    with (
        shoal.sync.connect(server.url(schema, "guest")) as store,
        store.lock("lock", ttl=60) as hold,
    ):
        queue = store.queue("mail")
        for value in (b"first", b"second"):
            queue.put(value)
        with queue.take() as job:
            assert job.value == b"first"
        assert level(server, schema) == old_level
        assert f"shoal postgresql sql --schema {schema}" in caplog.text

        for _ in range(2):
            server.sql(install_sql(schema))

        wait_until(lambda: store._original._backend._pool.level == LEVEL)
        with server.connect("guest") as connection:
            connection.execute(f"SELECT {schema}.guard('lock', %s)", [hold.fencing])
            connection.execute(f"SELECT {schema}.enqueue('mail', 'third')")
        for value in (b"second", b"third"):
            with queue.take() as job:
                assert job.value == value
    with shoal.sync.connect(server.url(schema)) as owner:
        assert owner.put("a", b"").version == 1
    with server.connect("app") as connection:
        connection.execute(grant_sql(schema, "guest"))


@FROM_LEVEL_1
def test_a_permanent_error_of_the_old_schema_says_what_to_run(server, schema):
    server.sql(f"CREATE PUBLICATION {schema} FOR TABLE {schema}.head")
    with shoal.sync.connect(server.url(schema, "guest")) as store:
        with pytest.raises(shoal.StoreRefused, match=r"replica identity.*shoal postgresql sql"):
            store.put("a", b"")

        server.sql(install_sql(schema))

        assert store.put("a", b"").version == 1


@FROM_LEVEL_1
@pytest.mark.parametrize("schema_owner", ["app", "guest"])
def test_the_missing_functions_say_what_to_run_if_the_role_can_create_them(
    server, schema, schema_owner
):
    server.sql(f"ALTER SCHEMA {schema} OWNER TO {schema_owner}")
    server.sql(f"GRANT ALL ON SCHEMA {schema} TO app, guest")
    server.sql(f"""
        CREATE FUNCTION {schema}.cached() RETURNS text LANGUAGE plpgsql AS $$ BEGIN
            RETURN {schema}.enqueue(queue => 'mail', value => 'c', deduplication_key => 'k');
        END $$;
        GRANT EXECUTE ON FUNCTION {schema}.cached TO guest""")
    calls = "guard('lock', %(token)s)", "enqueue('mail', 'a')", "enqueue('mail', %(bytes)s, 0)"
    calls += ("cached()",)
    with (
        shoal.sync.connect(server.url(schema, "guest")) as store,
        store.lock("lock", ttl=60) as hold,
        server.connect("guest") as app,
    ):
        arguments = {"token": hold.fencing, "bytes": b"b"}
        for call in calls:
            with pytest.raises(psycopg.errors.UndefinedFunction, match=f"sql --schema {schema} "):
                app.execute(f"SELECT {schema}.{call}", arguments)

        with server.connect("app") as owner:
            owner.execute(install_sql(schema))

        for call in calls:
            app.execute(f"SELECT {schema}.{call}", arguments)
        assert store.queue("mail").size() == 3
    stubs = "SELECT count(*) FROM pg_proc WHERE pronamespace = %s::regnamespace AND proowner = "
    assert server.sql(f"{stubs} 'guest'::regrole", [schema]) == 3 * (schema_owner == "guest")


@FROM_LEVEL_3
def test_a_snapshot_must_include_a_transaction_that_passed_the_old_guard(server, schema):
    guard = f"SELECT {schema}.guard('lock', %s)"
    with (
        shoal.sync.connect(server.url(schema, "guest")) as store,
        server.connect("guest") as former,
        server.connect("guest") as later,
    ):
        with store.lock("lock", ttl=60) as hold:
            former.execute(guard, [hold.fencing])
            former.execute("BEGIN")
            former.execute(guard, [hold.fencing])
        server.sql(install_sql(schema))
        with store.lock("lock", ttl=60) as hold:
            later.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            former.execute("COMMIT")

            with pytest.raises(psycopg.errors.SerializationFailure, match="snapshot may lack"):
                later.execute(guard, [hold.fencing])


@FROM_LEVEL_3
def test_the_upgrade_does_not_wait_for_the_applications_transactions(server, schema):
    with shoal.sync.connect(server.url(schema, "guest")) as store, server.connect("guest") as app:
        with store.lock("lock", ttl=60) as hold:
            app.execute("BEGIN")
            app.execute(f"SELECT {schema}.guard('lock', %s)", [hold.fencing])
            app.execute(f"SELECT {schema}.enqueue('mail', 'before')")

            server.sql(install_sql(schema))

            app.execute(f"SELECT {schema}.guard('lock', %s)", [hold.fencing])
            app.execute(f"SELECT {schema}.enqueue('other', 'after')")
        with store.lock("lock") as hold, pytest.raises(psycopg.errors.LockNotAvailable):
            server.sql(f"SET lock_timeout = 10; SELECT {schema}.guard('lock', {hold.fencing})")
        app.execute("COMMIT")

        assert store.queue("mail").size() == store.queue("other").size() == 1


@FROM_LEVEL_1
def test_the_upgrade_waits_for_a_backup_without_blocking_requests(server, schema, caplog):
    with server.connect() as backup:
        backup.execute(f"BEGIN; LOCK {schema}.history IN ACCESS SHARE MODE")
        with pytest.raises(psycopg.errors.LockNotAvailable, match="pg_dump"):
            server.sql(install_sql(schema))
        with shoal.sync.connect(server.url(schema)) as store:
            store.put("a", b"1")
            assert "pg_dump" in caplog.text

            backup.execute("COMMIT")

            wait_until(lambda: level(server, schema) == LEVEL)
            assert store.get("a").value == b"1"
