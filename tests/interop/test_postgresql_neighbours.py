"""The store beside a database's other users: maintenance, long transactions, dumps and limits."""

import threading
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing

import psycopg
import pytest

import shoal
import shoal.sync
from shoal.runtime.remote.postgresql import backend
from tests.interop.postgresql import PASSWORD, Postgres
from tests.support.waiting import wait_until

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def server():
    settings = {"shared_preload_libraries": "pg_stat_statements", "autovacuum": "off"}
    with closing(Postgres(fsync="off", **settings)) as server:
        server.sql("CREATE EXTENSION pg_stat_statements")
        yield server


@pytest.fixture
def name(server):
    """The name of a new role, and of its schema."""
    name = f"s{uuid.uuid4().hex}"
    server.sql(f"CREATE ROLE {name} LOGIN PASSWORD '{PASSWORD}'")
    server.sql(f"CREATE SCHEMA AUTHORIZATION {name}")
    return name


def connections(server, role):
    return server.sql("SELECT count(*) FROM pg_stat_activity WHERE usename = %s", [role])


@pytest.mark.parametrize("is_connected", [True, False])
def test_impatient_callers_pile_up_no_connections_behind_a_table_lock(server, name, is_connected):
    with shoal.sync.connect(server.url(name, name)) as store, server.connect() as admin:
        store.put("a", b"1")
        direct = store._original._backend._direct
        direct._timeout = 0.05
        if not is_connected:
            direct.connection.close()
            wait_until(lambda: connections(server, name) == 0)
        with admin.transaction():
            admin.execute(f"LOCK {name}.head, {name}.keys")
            for _ in range(15):
                with pytest.raises(shoal.NoAnswer):
                    store.get("a")
                assert connections(server, name) <= 2  # one may be closing
        direct._timeout = 60
        assert store.get("a").value == b"1"


def test_a_read_gives_up_on_a_table_lock_before_its_connection_is_abandoned(server, name):
    with (
        shoal.sync.connect(server.url(name, name)) as store,
        server.connect() as admin,
        ThreadPoolExecutor(1) as pool,
    ):
        store.put("a", b"1")
        direct = store._original._backend._direct
        connection = direct.connection
        with admin.transaction():
            admin.execute(f"LOCK {name}.head")
            get = pool.submit(store.get, "a")
            wait_until(lambda: direct.problem)
            assert "lock timeout" in direct.problem
        assert get.result().value == b"1"
        assert direct.connection is connection


def use_everything(store, number):
    queue = store.queue(f"mail{number}")
    with store.lock("lock", timeout=60), ThreadPoolExecutor(4) as pool:
        watch = store.watch_all(f"k{number}/", after=store.put("a", b"").mod_revision)
        event = pool.submit(next, watch)
        list(pool.map(lambda n: store.put(f"k{number}/{n}", b""), range(30)))
        assert event.result(60).kind == "put"
    queue.put(b"job")
    with queue.take(timeout=60) as job:
        assert job.value == b"job"


@pytest.mark.parametrize(
    ("kind", "limit", "clients"), [("ROLE", 1, 1), ("ROLE", 2, 2), ("DATABASE", 1, 1)]
)
def test_clients_make_do_with_a_connection_limit(server, name, kind, limit, clients):
    server.sql(f"CREATE DATABASE {name} OWNER {name}")
    server.sql(f"ALTER {kind} {name} CONNECTION LIMIT {limit}")
    url = server.url(name, name).replace("/app?", f"/{name}?")
    with ExitStack() as stack:
        stores = []
        for number in range(clients):
            stores.append(stack.enter_context(shoal.sync.connect(url)))
            use_everything(stores[-1], number)

        end = (
            "SELECT count(pg_terminate_backend(pid, 9000)) FROM pg_stat_activity WHERE usename = %s"
        )
        assert server.sql(end, [name]) == limit
        for number, store in enumerate(stores, clients):
            use_everything(store, number)


def run_job(store, _app):
    store.queue("mail").put(b"job")
    with store.queue("mail").take():
        pass


def guard_a_lock(store, app):
    with store.lock("lock") as hold:
        app.execute("SELECT guard('lock', %s)", [hold.fencing])


def share_a_semaphore(store, _app):
    with store.semaphore("held", 2):
        pass


@pytest.mark.parametrize(
    ("work", "rounds"), [(run_job, 1500), (guard_a_lock, 800), (share_a_semaphore, 800)]
)
def test_a_long_transaction_makes_work_little_more_expensive(server, name, work, rounds):
    def pages(count):
        server.sql("SELECT pg_stat_statements_reset()")
        for _ in range(count):
            work(store, app)
        total = "SELECT sum(shared_blks_hit + shared_blks_read) FROM pg_stat_statements"
        return server.sql(total) / count

    with (
        shoal.sync.connect(server.url(name, name)) as store,
        store.semaphore("held", 2, ttl=600),
        server.connect(name) as app,
        server.connect() as report,
    ):
        pages(50)
        before = pages(100)
        with report.transaction():
            report.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT 1")
            pages(rounds)
            during = pages(100)
        server.sql("VACUUM ANALYZE")
        pages(10)
        after = pages(100)

    print(f"pages of {work.__name__}: {before:.0f} before, {during:.0f} during, {after:.0f} after")
    assert during < 4 * before
    assert after < 2 * before


def test_committed_jobs_are_moved_in_few_statements(server, name):
    with shoal.sync.connect(server.url(name, name)) as store:
        server.sql(f"SELECT {name}.enqueue('q', 'job', 0, n::text) FROM generate_series(1, 3000) n")
        server.sql(f"ALTER ROLE {name} SET pg_stat_statements.track = 'all'")
    with shoal.sync.connect(server.url(name, name)) as store:
        server.sql("SELECT pg_stat_statements_reset()")

        assert store.queue("q").size() == 3000
        assert server.sql("SELECT sum(calls) FROM pg_stat_statements") < 300


def test_the_history_is_bounded_in_bytes(server, name):
    with shoal.sync.connect(server.url(name, name)) as store:
        revisions = [store.put("a", bytes([n]) * (512 << 10)).mod_revision for n in range(160)]

        size = server.sql(f"SELECT sum(length((previous).value)) FROM {name}.history")
        assert 60 << 20 < size <= 68 << 20
        with pytest.raises(shoal.WatchLost):
            next(store.watch("a", after=revisions[0]))
        assert next(store.watch("a", after=revisions[-100])).revision == revisions[-99]


def test_a_schema_only_dump_is_an_empty_store(server, name):
    with shoal.sync.connect(server.url(name, name)) as store:
        store.put("a", b"")
    source = f"host=127.0.0.1 port={server.port} user=admin dbname="
    server.sql(f"CREATE DATABASE {name}")
    url = server.url(name, name).replace("/app?", f"/{name}?")

    def load(*options):
        dump = server.run("pg_dump", f"--schema={name}", *options, f"{source}app")
        server.run("psql", "-v", "ON_ERROR_STOP=1", source + name, input=dump)

    def use(_):
        with shoal.sync.connect(url) as store:
            assert store.get("a") is None
            return store.increment("n")

    load("--section=pre-data")
    with pytest.raises(shoal.Refused, match="`head` is empty"):
        use(0)  # the data may still follow
    load("--section=post-data")
    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(use, range(4))) == [1, 2, 3, 4]


def test_row_level_security_needs_a_policy(server, name):
    url = server.url(name, name)
    with shoal.sync.connect(url), server.connect(name) as app:
        app.execute("ALTER TABLE keys ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")

        with pytest.raises(shoal.Refused, match="row-level security hides the table 'keys'"):
            shoal.sync.connect(url).start()
        with pytest.raises(psycopg.Error, match="row-level security"):
            app.execute("SELECT guard('lock', 1)")

        app.execute("CREATE POLICY everything ON keys USING (true)")
        with shoal.sync.connect(url) as other:
            assert other.put("a", b"").version == 1


def test_a_store_that_has_lost_only_its_head_is_refused(server, name):
    with shoal.sync.connect(server.url(name, name)) as store:
        store.put("a", b"")
        server.sql(f"DELETE FROM {name}.head")

        with pytest.raises(shoal.ShoalError, match="has lost its data"):
            store.put("a", b"1")


def test_a_running_client_survives_the_truncation_of_all_tables(server, name):
    with shoal.sync.connect(server.url(name, name)) as store:
        store.put("a", b"")
        tables = "SELECT string_agg(schemaname || '.' || tablename, ', ') FROM pg_tables"
        server.sql(f"TRUNCATE {server.sql(f'{tables} WHERE schemaname = %s', [name])}")

        assert store.get("a") is None


def test_a_password_function_is_called_for_each_new_connection(server, name):
    secrets, threads = [PASSWORD], set()

    def password():
        threads.add(threading.current_thread())
        if isinstance(secret := secrets[0], Exception):
            raise secrets.pop(0)
        return secret

    url = f"postgresql://{name}@{server.address}/app?schema={name}"
    with shoal.sync.connect(url, password=password) as store:
        store.put("a", b"1")
        secrets[:] = OSError("the vault is busy"), "rotated"
        server.sql(f"ALTER ROLE {name} PASSWORD 'rotated'")
        end = "SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = %s"
        server.sql(end, [name])

        assert store.get("a").value == b"1"
    assert secrets == ["rotated"]
    assert threading.current_thread() not in threads


def test_a_password_that_is_stale_for_a_moment_is_fetched_again(server, name):
    secrets = [PASSWORD]

    def password():
        return secrets.pop(0) if len(secrets) > 1 else secrets[0]

    url = f"postgresql://{name}@{server.address}/app?schema={name}"
    with shoal.sync.connect(url, password=password) as store:
        store.put("a", b"1")
        server.sql(f"ALTER ROLE {name} PASSWORD 'rotated'")
        secrets[:] = PASSWORD, PASSWORD, PASSWORD, "rotated"
        end = "SELECT pg_terminate_backend(pid, 9000) FROM pg_stat_activity WHERE usename = %s"
        server.sql(end, [name])

        assert store.get("a").value == b"1"


def test_a_faulty_password_function_is_reported(server, monkeypatch):
    monkeypatch.setattr(backend, "CONNECT_TIME", 0)
    url = f"postgresql://app@{server.address}/app"

    async def later():
        return PASSWORD

    with pytest.raises(shoal.Unreachable, match="password function failed: KeyError"):
        shoal.sync.connect(url, password=lambda: {}["token"]).start()
    with pytest.raises(shoal.Refused, match="returned bytes"):
        shoal.sync.connect(url, password=lambda: b"token").start()
    with pytest.raises(TypeError, match="must not be async"):
        shoal.connect(url, password=later)
    with pytest.raises(TypeError, match="only with postgresql"):
        shoal.connect("etcd://db1", user="app", password=lambda: "token")
