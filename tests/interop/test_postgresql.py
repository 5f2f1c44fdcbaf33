"""`shoal.connect` with one real PostgreSQL server: results, setup, cost and the command line."""

import asyncio
import json
import logging
import random
import shutil
import subprocess
import traceback
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest
from attrs import evolve

import shoal
import shoal.sync
from kvstore import (
    KEEP,
    Check,
    ClaimFirst,
    Count,
    Create,
    Delete,
    DeleteRange,
    Get,
    Keys,
    Put,
    Range,
    SessionOpen,
    Store,
    Txn,
    seconds,
)
from kvstore.commands import unchecked_delete_range
from kvstore.durations import Milliseconds
from kvstore.refusals import CasMismatch, CheckFailed, TxnFailed, VersionMismatch
from kvstore.results import CheckOk, CountOk, DeleteOk, GetOk, KeysOk, PutOk, RangeOk, TxnOk
from shoal import txn
from shoal.runtime.remote.postgresql import backend, hints, requests
from shoal.runtime.remote.postgresql.requests import LIMITS
from tests.interop.agents import until
from tests.interop.postgresql import PASSWORD, PgBouncer, Postgres, Proxy
from tests.interop.stores import SHOAL
from tests.support.certificates import Authority
from tests.support.ports import free_place

pytestmark = pytest.mark.interop


@pytest.fixture(scope="module")
def server():
    with closing(Postgres()) as server:
        yield server


@pytest.fixture(scope="module")
def pooler(server):
    with closing(PgBouncer(server)) as pooler:
        yield pooler


@pytest.fixture
def schema():
    return f"Test-{uuid.uuid4().hex}"


@pytest.fixture
def store(server, schema):
    with shoal.sync.connect(server.url(schema)) as store:
        yield store


def command(*words, **options):
    return subprocess.run([*SHOAL, *words], capture_output=True, text=True, check=False, **options)


# --- the same results as a Shoal store

KEYS = ["a", "a/", "a/b", "a/b/c", "a/c", "a0", "b", "é/\U0010ffff", "\0x/y", "';--%\\"]


def random_selection(rng):
    if rng.random() < 0.6:
        return {"prefix": rng.choice(["", "a", "a/", "é", "\0", "z"])}
    return {"start": rng.choice(["", *KEYS]), "end": rng.choice([None, *KEYS])}


def random_check(rng, revision):
    target, operand = rng.choice(
        [
            ("exists", rng.random() < 0.5),
            ("value", rng.choice([b"", b"1", b"2"])),
            ("owner", rng.choice(["", "x"])),
            ("version", rng.randrange(3)),
            ("flags", rng.choice([0, 2**64 - 1])),
            (rng.choice(["create", "mod"]), rng.choice([0, revision()])),
        ]
    )
    operator = rng.choice(["=", "!=", "<", "<=", ">", ">="])
    keys = {"key": rng.choice(KEYS)} if rng.random() < 0.7 else random_selection(rng)
    return Check(target=target, operator=operator, operand=operand, **keys)


def random_command(rng, newest, depth=0):
    def revision():
        return rng.randint(max(1, newest - 8), newest)

    def maybe(value, otherwise=None):
        return value if rng.random() < 0.2 else otherwise

    def some(make):
        return tuple(make() for _ in range(rng.randrange(4)))

    key, past, flag = rng.choice(KEYS), maybe(revision()), lambda: rng.random() < 0.3
    conditions = {"cas": maybe(rng.choice([0, revision()])), "if_version": maybe(maybe(1))}
    kind = rng.choice(["put"] * 5 + ["delete", "wipe", "get", "range", "range", "count", "keys"])
    if depth < 3 and rng.random() < 0.25:
        branches = (some(lambda: random_command(rng, newest, depth + 1)) for _ in range(2))
        return Txn(some(lambda: random_check(rng, revision))[:2], *branches, stop_at_first=flag())
    if depth and rng.random() < 0.1:
        return random_check(rng, revision)
    sort = rng.choice(["key", "key", "key", "create", "mod", "version", "value"])
    filters = {
        f"{a}_{b}_revision": maybe(revision()) for a in ("min", "max") for b in ("mod", "create")
    }
    return {
        "put": Put(
            key,
            rng.choice([b"", b"1", b"\0\xff"]),
            flags=rng.choice([0, 0, KEEP, 2**64 - 1]),
            owner=maybe(maybe("gone"), KEEP),
            ttl=rng.choice([KEEP, None, Milliseconds(10**9)]),
            keep_value=maybe(True, False),
            force=flag(),
            want_previous=flag(),
            **conditions,
        ),
        "delete": Delete(key, want_previous=flag(), **conditions),
        "wipe": unchecked_delete_range(want_previous=flag(), **random_selection(rng)),
        "get": Get(key, past),
        "count": Count(revision=past, **random_selection(rng)),
        "keys": Keys(
            rng.choice(["", "a", "a/"]), rng.choice(["", "/", "/b"]), maybe(2), maybe(key), past
        ),
        "range": Range(
            revision=past,
            limit=maybe(2),
            after=maybe(key) if sort == "key" else None,
            max_bytes=maybe(5),
            keys_only=flag(),
            sort=sort,
            descending=flag(),
            **filters,
            **random_selection(rng),
        ),
    }[kind]


def plain(result):
    """Return a result without its clock readings and blocking-query indexes."""

    def entries(*found):
        return [each and each._replace(expires=None) for each in found]

    match result:
        case TxnOk():
            return result.branch, [plain(each) for each in result.results]
        case TxnFailed():
            return [(each.path, plain(each.refusal)) for each in result.errors]
        case PutOk():
            return result.created, entries(result.entry, result.previous)
        case DeleteOk():
            return result.count, entries(*result.previous)
        case GetOk() | CheckOk():
            return entries(result.entry)
        case RangeOk():
            return entries(*result.entries), result.count, result.next, result.more
        case CountOk():
            return result.count
        case KeysOk():
            return result.names, result.next
        case CasMismatch() | VersionMismatch() | CheckFailed():
            return type(result), result.key, entries(result.current)
    return result


@pytest.mark.essential
def test_random_commands_give_the_results_and_events_of_kvstore(store, seed):
    rng, model, newest = random.Random(seed), Store(LIMITS), 1
    model.skip_to(1, compact=False)
    for _ in range(1000):
        each = random_command(rng, newest)
        # PostgreSQL's revisions are consecutive, but the model's are log indexes.
        model._settled_state.applied = newest
        expected = model.apply(each, now=0).result
        as_read = None if rng.random() < 0.5 else store.read(each)
        is_read = as_read is not None and "not a read" not in str(as_read)
        assert plain(as_read if is_read else store.execute(each)) == plain(expected), each
        newest = store.read(Get("a")).revision
        assert newest >= model.revision
    expected = sorted(model.changes_since(1), key=lambda event: (event.revision, event.key))
    watch = store.watch_all(after=1)
    for event in expected:
        found = next(watch)
        assert (found.key, found.revision, found.entry) == (event.key, event.revision, event.entry)
        assert found.cause == event.cause


def test_wait_queues_give_the_results_of_kvstore(store, seed):
    rng, model = random.Random(seed), Store(LIMITS)
    prefixes = ["a.lock/", "a.lock/b.lock/", "a.lock0", "a.election/", "é.semaphore/", "a."]

    def key():
        return f"{rng.choice([*prefixes, *prefixes[:1] * 6])}{rng.randrange(300)}"

    for _ in range(120):
        writes = (rng.choice([Put, Put, Delete])(key()) for _ in range(rng.randint(1, 8)))
        listing = Range(rng.choice(prefixes), sort="create", descending=rng.random() < 0.5)
        listing = evolve(listing, limit=rng.choice([3, None]))
        each = Txn(then=(*writes, listing))
        expected, found = model.apply(each, now=0).result.results[-1], store.execute(each)
        for actual in (found.results[-1], store.read(listing)):
            assert (actual.keys, actual.count) == (expected.keys, expected.count)


def test_a_long_wait_queue_is_listed_whole(store):
    keys = [f"a.lock/{uuid.uuid4().hex}" for _ in range(200)]
    for key in keys:
        store.put(key, b"")

    assert list(store.read(Range("a.lock/", sort="create")).keys) == keys


def test_a_lock_excludes_after_the_revision_has_gone_back(server, schema, store):
    stale = "VALUES ('a.lock/', %s, '{}')"
    server.sql(
        f'INSERT INTO "{schema}".ticket_cache {stale}', [store.put("b", b"").mod_revision + 1]
    )

    with store.lock("a"):
        assert not store.lock("a").acquire(timeout=0)


def test_claims_give_the_results_of_kvstore(server, schema, seed):
    rng, model, keys = random.Random(seed), Store(evolve(LIMITS, feature_level=4)), []

    def new_key(number):
        name = f"{rng.randrange(50):02d}-{number}"
        delayed = f"q/jobs.delayed/{rng.randrange(20):016d}"
        foreign = f"q/jobs/20/jobs/{name}", f"{delayed}/x/{name}", f"q/jobs.delayed/0/{name}"
        return rng.choice([f"q/jobs/{name}", f"{delayed}/0/{name}", rng.choice(foreign)])

    def outline(result):
        if not isinstance(result, TxnOk):
            return [type(each.refusal) for each in result.errors]
        return [(it.key, it.entry.value, it.entry.version, it.created) for it in result.results]

    async def step(store, sessions, number):
        key = rng.choice(keys or ["q/none"])
        release = Delete(f"q/claims/{key.rpartition('/')[2]}")
        if rng.random() < 0.6:
            keys.append(new_key(number))
            put = Put(keys[-1], b"%d" % number)
            each = rng.choice([put, put, release, Txn(then=(Delete(key), release))])
            model.apply(each, now=0)
            await store.write(each)
            return
        ours, theirs = sessions if rng.random() < 0.9 else ("gone", "gone")
        claim = ClaimFirst("q/jobs/", "q/claims/", ours, b"t", "q/jobs.delayed/", rng.randrange(20))
        expected = outline(model.apply(evolve(claim, session=theirs), now=0).result)
        assert outline(await store.claim(claim)) == expected

    async def use():
        async with shoal.connect(server.url(schema)) as client:
            store = client._backend
            theirs = model.apply(SessionOpen(ttl=seconds(60)), now=0).result.session.id
            sessions = await store.open_session(600, ""), theirs

            async def batch(first):  # on the I/O thread, the steps share a statement, in order
                await asyncio.gather(*(step(store, sessions, first + n) for n in range(5)))

            for first in range(0, 600, 5):
                await store.run(batch(first))

    asyncio.run(use())


@pytest.mark.parametrize("key", ["", "a\0b", "\udcff", "\0", "é" * 1025])
def test_an_unusable_key_is_refused(store, key):
    with pytest.raises(shoal.StoreRefused, match="key"):
        store.put(key, b"")


def test_the_largest_key_and_value_fit(store):
    rng = random.Random(1)
    key, value = "".join(chr(rng.randrange(1, 128)) for _ in range(2048)), rng.randbytes(512 << 10)
    first = store.put("first", b"")
    for number in range(12):
        store.put(key[:-1] + chr(65 + number), value)

    with pytest.raises(shoal.StoreRefused, match="the transaction has a size"):
        store.transact(*[txn.put(key, value)] * 9)
    assert [each.value for each in store.list(key[:-1])] == [value] * 12
    watch = store.watch_all(key[:-1], after=first.mod_revision)
    assert [next(watch).key[-1] for _ in range(12)] == list("ABCDEFGHIJKL")


@pytest.mark.parametrize(
    "each", [Create("a"), DeleteRange("a", limit=1), Txn((Check("a", "lock", "=", ""),))]
)
def test_unsupported_commands_raise(store, each):
    with pytest.raises(shoal.Refused, match="PostgreSQL backend does not support"):
        store.execute(each)


def test_locks_do_not_collide_with_keys_or_nested_names(store):
    store.put("config/colour", b"blue")

    with store.lock("config/colour"), store.lock("config", timeout=0):
        pass


# --- setup


def test_many_clients_create_the_schema_at_once(server, schema):
    def use(_):
        with shoal.sync.connect(server.url(schema)) as store:
            return store.increment("n")

    with ThreadPoolExecutor(10) as pool:
        assert sorted(pool.map(use, range(10))) == list(range(1, 11))


def test_an_administrator_creates_the_schema_for_a_restricted_role(server, schema):
    server.sql(f"CREATE ROLE \"a guest\" LOGIN PASSWORD '{PASSWORD}'")
    url = server.url(schema, user="a%20guest")
    with pytest.raises(shoal.Refused, match=f"shoal postgresql sql --schema {schema}"):
        shoal.sync.connect(url).start()

    server.sql(command("postgresql", "sql", "--schema", schema, "--role", "a guest").stdout)

    with shoal.sync.connect(url) as store, store.lock("lock") as hold:
        assert store.transact(txn.put("a", b"", ttl=0.01), when=[txn.holding(hold)])
        until(lambda: store.get("a") is None)


def test_another_version_of_the_schema_is_refused(server, schema, store):
    server.sql(f'UPDATE "{schema}".head SET version = 2')

    with pytest.raises(shoal.Refused, match="has version 2"):
        shoal.sync.connect(server.url(schema)).start()


def test_an_applications_tables_are_left_alone(server, schema):
    with server.connect("app") as connection:
        connection.execute(f'CREATE SCHEMA "{schema}" CREATE TABLE keys (id int)')

    with pytest.raises(shoal.Refused, match='"keys" already exists'):
        shoal.sync.connect(server.url(schema)).start()
    assert server.sql("SELECT count(*) FROM pg_tables WHERE schemaname = %s", [schema]) == 1


def test_an_applications_functions_are_left_alone(server, schema):
    with server.connect("app") as connection:
        connection.execute(f'CREATE SCHEMA "{schema}"')
        connection.execute(f'CREATE FUNCTION "{schema}".clock() RETURNS bigint RETURN 7')

    with pytest.raises(shoal.Refused, match="function clock already exists"):
        shoal.sync.connect(server.url(schema)).start()
    assert server.sql(f'SELECT "{schema}".clock()') == 7


def test_libpqs_environment_and_host_lists_work(server, schema, monkeypatch):
    monkeypatch.setenv("PGUSER", "app")
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    with shoal.sync.connect(f"postgres://{free_place()},{server.address}?schema={schema}") as store:
        store.put("a", b"1")
    monkeypatch.setenv("PGHOST", "127.0.0.1")
    monkeypatch.setenv("PGPORT", str(server.port))
    monkeypatch.setenv("PGPASSWORD", "wrong")
    with shoal.sync.connect(f"postgresql://?schema={schema}", password=PASSWORD) as store:
        assert store.get("a").value == b"1"


@pytest.mark.parametrize(
    ("url", "error"),
    [
        ("postgresql://app:hunter2@{server}/app", shoal.Refused),
        ("postgresql://{server}/app?user=app&password=hunter2", shoal.Refused),
        ("postgresql://app:hunter2@{nobody}/app", shoal.Unreachable),
        ("postgresql://app:hunter2%zz@{server}/app", ValueError),
        ("postgresql://app:hunter2@{server}/app?nonsense=1", ValueError),
        ("postgresql://app:hunter2@[{server}/app", ValueError),
        ("postgresql://app:hunter2@{server}/app?target_session_attrs=standby", ValueError),
    ],
)
def test_errors_and_logs_have_no_password(server, caplog, monkeypatch, url, error):
    caplog.set_level(logging.DEBUG)
    caplog.set_level(logging.DEBUG, "psycopg")
    url = url.format(server=server.address, nobody=free_place())
    if error is shoal.Unreachable:
        monkeypatch.setattr(backend, "CONNECT_TIME", 0)

    with pytest.raises(error) as raised:
        shoal.sync.connect(url).start()

    assert "hunter2" not in "".join(traceback.format_exception(raised.value)) + caplog.text


def test_any_default_isolation_level_works(server, schema):
    url = f"{server.url(schema)}&options=-cdefault_transaction_isolation%3Dserializable"
    log = server.directory / "log"

    def use(_):
        with shoal.sync.connect(url) as store:
            return [store.put("n", uuid.uuid4().bytes).version for _ in range(25)]

    with ThreadPoolExecutor(4) as pool:
        assert sorted(sum(pool.map(use, range(4)), [])) == list(range(1, 101))  # noqa: RUF017
    assert "could not serialize" not in log.read_text()


def test_a_statement_timeout_cannot_cancel_a_commit(store):
    connection = store._original._backend._direct.connection
    query = b"SELECT source FROM pg_settings WHERE name = 'statement_timeout' AND setting = '0'"

    assert asyncio.run(connection.execute(query, [], 60)) == b"session"


def test_libpqs_tls_parameters_work(monkeypatch):
    with closing(Postgres()) as server:
        authority = Authority(server.directory)
        for name, path in authority.issue("server").items():
            shutil.chown(path, server.data.stat().st_uid)
            Path(path).chmod(0o600)
            server.configure(f"ssl_{name}", path)
        server.configure("ssl", "on")
        url = f"{server.url()}&connect_timeout=60&sslmode=verify-full&sslrootcert="

        with shoal.sync.connect(url + authority.file) as store:
            store.put("a", bytes(500_000))
            assert next(store.watch_all(after=1)).entry.value == bytes(500_000)
        monkeypatch.setattr(backend, "CONNECT_TIME", 0)
        with pytest.raises(shoal.Unreachable, match="certificate verify failed"):
            shoal.sync.connect(url + Authority(server.directory).file).start()


# --- cost


def test_a_client_keeps_three_connections_and_batches_writes(server, schema):
    async def use():
        url = f"{server.url(schema)}&application_name={schema}"
        async with shoal.connect(url) as store, store.lock("lock", ttl=60):
            entries = await asyncio.gather(*(store.put(f"k{n}", b"") for n in range(300)))
            assert len({each.mod_revision for each in entries}) == 300
            assert server.sql(connections, [schema]) == 3

    connections = "SELECT count(*) FROM pg_stat_activity WHERE application_name = %s"
    asyncio.run(use())

    assert server.sql(f'SELECT sum(number) FROM "{schema}".receipts') < 100  # the batches
    until(lambda: server.sql(connections, [schema]) == 0)


def test_notifications_wake_only_the_watches_that_match(server, schema, store, monkeypatch):
    monkeypatch.setattr(hints, "LISTENING_INTERVAL", 3600)
    monkeypatch.setattr(hints, "EXPIRY_DELAY", 3600)
    with (
        closing(Proxy(server)) as proxy,
        ThreadPoolExecutor(1) as pool,
        shoal.sync.connect(proxy.url(schema)) as watcher,
    ):
        event = pool.submit(next, watcher.watch("k" * 300, after=store.put("a", b"").mod_revision))
        until(lambda: watcher._original._backend._hints._revision)
        before = proxy.statements
        for number in range(200):
            store.put("other", b"%d" % number)
        store.put("k" * 300, b"")

        assert event.result(15).key == "k" * 300  # sooner than the watch's own timeout
        assert proxy.statements - before < 10


def test_the_first_keys_of_a_long_range_are_read_without_scanning_it(server, schema, store):
    for _ in range(30):
        store.transact(*(txn.put(uuid.uuid4().hex, b"") for _ in range(100)))
    ops = [requests.encode(Range("", limit=2)) | {"count": False}, requests.encode(Keys(limit=2))]

    with server.connect() as connection, connection.transaction():
        connection.execute(f'SELECT "{schema}".read(%s)', [json.dumps(ops)])
        fetched = "SELECT sum(idx_tup_fetch + seq_tup_read) FROM pg_stat_xact_user_tables"
        assert 4 <= connection.execute(fetched).fetchone()[0] < 100


def test_nothing_is_left_in_a_poolers_sessions(pooler, schema):
    with shoal.sync.connect(pooler.url(schema)) as store, store.lock("lock"):
        entry = store.put("a", b"", ttl=0.05)
        assert next(store.watch("a", after=entry.mod_revision)).kind == "delete"

    left = "SELECT (SELECT count(*) FROM pg_listening_channels()) + count(*)"
    left += " FROM pg_prepared_statements"
    with pooler.connect("app") as connection:
        assert {connection.execute(left, prepare=False).fetchone() for _ in range(8)} == {(0,)}


def test_clients_discard_old_history_and_expired_keys(server, schema, store):
    def fill(count, ttl=None):
        for _ in range(count // 100):
            store.transact(*(txn.put(uuid.uuid4().hex, b"", ttl=ttl) for _ in range(100)))

    def rows(table):
        return server.sql(f'SELECT count(*) FROM "{schema}".{table}')

    fill(12_000, ttl=3600)
    assert rows("history") == 12_000  # all are recent
    server.sql(f'UPDATE "{schema}".history SET at = at - 301000')
    fill(1000)
    assert rows("history") == 10_000
    with pytest.raises(shoal.WatchLost):
        next(store.watch_all(after=2))

    server.sql(f'UPDATE "{schema}".keys SET expires = 0 WHERE ttl IS NOT NULL')
    server.sql(f'UPDATE "{schema}".head SET due = 0')
    assert store.read(Count("")).count == rows("keys") == 1000


# --- the command line


def test_export_and_import(server, schema, store):
    store.execute(Put("a", b"\xff", flags=7))
    store.put("b", b"", ttl=600)
    with store.register("c", b""):
        exported = command("kv", "export", "--at", server.url(schema)).stdout
    target = server.url(f"{schema}-copy")

    imported = command("kv", "import", "--at", target, input=exported)

    assert (imported.stdout, imported.stderr) == ("imported 2 keys\n", "")
    assert json.loads(exported) == [
        {"key": "a", "flags": 7, "value": "/w=="},
        {"key": "b", "flags": 0, "value": "", "ttl": 600},
    ]
    assert command("kv", "export", "--at", target).stdout == exported
    token = command("kv", "lock", "--at", target, "l", "--", "printenv", "SHOAL_FENCING").stdout
    assert int(token) > 10**15


def test_a_large_value_stops_an_import_before_its_first_write(server, schema, store):
    rows = [{"key": "small", "value": ""}, {"key": "large", "value": "AAAA" * 200_000}]

    imported = command("kv", "import", "--at", server.url(schema), input=json.dumps(rows))

    assert "nothing was imported" in imported.stderr
    assert store.get("small") is None


def test_marking_a_restore_ends_holds_and_watches(server, schema, store):
    lock = store.lock("lock", ttl=60)
    lock.acquire()
    before = lock.fencing

    done = command("postgresql", "mark-restored", "--at", server.url(schema))

    assert done.returncode == 0, done.stderr
    until(lambda: not lock.is_held)
    with pytest.raises(shoal.WatchLost):
        next(store.watch_all(after=before))
    with store.lock("lock", timeout=50) as hold:
        assert hold.fencing > 10**15
    assert command("postgresql", "mark-restored", "--at", server.url("mistyped")).returncode == 1


def test_a_job_that_was_taken_before_a_restore_stays_in_the_queue(server, schema):
    async def story():
        async with shoal.connect(server.url(schema)) as client:
            queue = client.queue("jobs", ttl=600)
            await queue.put(b"job")
            with pytest.raises(shoal.LockLost):
                async with queue.take():
                    await client._backend.mark_restored()
            assert b"job" in [entry.value for entry in await client.list("jobs/")]

    asyncio.run(story())


def test_loading_a_dump_is_detected(server, schema, store):
    store.put("a", b"1")
    source = f"host=127.0.0.1 port={server.port} user=admin dbname=app"
    dump = server.run("pg_dump", "--clean", f'--schema="{schema}"', source)
    lost = store.put("a", b"2")

    server.run("psql", "-v", "ON_ERROR_STOP=1", source, input=dump)

    assert store.get("a").value == b"1"
    assert store.put("a", b"3").mod_revision > lost.mod_revision
