"""`shoal.connect` with PostgreSQL under crashes, failovers, lost packets and paused clients."""

import asyncio
import itertools
import json
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import pytest

import shoal
import shoal.sync
from kvstore.testing import CompareAndSet, Read, Recorder, Registers, Write, check
from shoal import txn
from shoal.runtime.remote.postgresql import backend, sender
from tests.interop.agents import until
from tests.interop.postgresql import PASSWORD, PgBouncer, Postgres, Proxy

pytestmark = pytest.mark.interop

WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


@pytest.fixture
def keep():
    with ExitStack() as stack:
        yield lambda it: stack.enter_context(it if hasattr(it, "__enter__") else closing(it))


@pytest.fixture
def server(keep):
    return keep(Postgres())


def give_up_after(store, seconds):
    """Shorten the timeout of a client that has connected."""
    store._original._backend._direct._timeout = seconds


def both(*servers):
    return f"postgresql://app:{PASSWORD}@{','.join(each.address for each in servers)}/app"


def test_an_acknowledged_write_survives_a_crash_without_synchronous_commit(keep):
    server = keep(Postgres(synchronous_commit="off", wal_writer_delay="10s"))
    store = keep(shoal.sync.connect(server.url()))
    hold = keep(store.lock("lock", ttl=600))
    entry = store.put("a", b"1")

    server.restart()

    assert store.get("a") == entry
    assert store.transact(txn.put("a", b"2"), when=[txn.holding(hold)])
    assert next(store.watch("a", after=entry.mod_revision)).entry.value == b"2"


def test_a_write_that_was_never_sent_raises_no_answer(server, keep):
    store = keep(shoal.sync.connect(server.url()))
    give_up_after(store, 0.3)
    server.kill()

    with pytest.raises(shoal.NoAnswer):
        store.put("a", b"")

    server.start()
    assert keep(shoal.sync.connect(server.url())).get("a") is None


@pytest.mark.parametrize("is_pooled", [False, True])
def test_a_write_whose_response_is_lost_is_applied_once(server, keep, monkeypatch, is_pooled):
    monkeypatch.setattr(sender, "ATTEMPT_TIME", 0.5)
    proxy = keep(Proxy(keep(PgBouncer(server)) if is_pooled else server))
    store, lost = keep(shoal.sync.connect(proxy.url())), []

    def lose_one(data, is_request):
        if not is_request and b'[["ok"' in data and not lost:
            lost.append(data)
            return b""
        return data

    proxy.filter = lose_one

    assert store.put("a", b"", if_revision=0).version == 1
    assert lost


@pytest.mark.parametrize("cut", ["before Sync", "in a large response"])
def test_a_client_that_is_cut_off_in_a_call_blocks_nobody(server, keep, cut):
    proxy, other = keep(Proxy(server)), keep(shoal.sync.connect(server.url()))
    for number in range(24):
        other.put(f"large/{number}", bytes(500_000))
    victim = keep(shoal.sync.connect(proxy.url()))
    victim.put("prepared", b"")
    give_up_after(victim, 1)
    proxy.filter = {
        "before Sync": lambda data, _: data[:-5] if b'"op":"put"' in data else data,
        "in a large response": lambda data, is_request: data if is_request else b"",
    }[cut]

    with pytest.raises(shoal.OutcomeUnknown):
        victim.transact(txn.put("a", b""), txn.get_all("large/"))

    until(lambda: other.get("a"))
    assert other.put("a", b"other").version == 2


def test_a_cancelled_call_leaves_the_connection_usable(server):
    async def use():
        async with shoal.connect(server.url()) as store:
            await store.put("b", b"b")
            for _ in range(20):
                task = asyncio.create_task(store.put("a", b"a"))
                await asyncio.sleep(0)
                task.cancel()
                await asyncio.wait([task])
                assert (await store.get("b")).value == b"b"

    asyncio.run(use())


def test_a_call_that_is_cancelled_twice_does_not_share_its_connection(server):
    retrying, resume = threading.Event(), threading.Event()

    async def use():
        async with shoal.connect(server.url()) as store:
            direct = store._backend._direct

            async def stall(connect=direct._connect):
                retrying.set()
                resume.wait(60)
                return await connect()

            direct._connect = stall
            direct.connection.close()
            task = asyncio.create_task(store.put("a", b"a"))
            try:
                assert await asyncio.to_thread(retrying.wait, 60)
                while task.cancel():  # noqa: ASYNC110 - as AnyIO's cancel scopes do
                    await asyncio.sleep(0)
                assert not direct.try_acquire()
            finally:
                resume.set()
            await asyncio.to_thread(until, lambda: not direct._in_use.locked())
            assert (await store.put("b", b"b")).version == 1

    asyncio.run(use())


def test_closing_the_client_ends_its_calls(server):
    async def use():
        async with shoal.connect(server.url()) as store:
            watch = asyncio.ensure_future(anext(store.watch("a")))
            await store.get("a")
            server.kill()
            calls = [asyncio.ensure_future(store.get("a")) for _ in range(3)]
            await asyncio.sleep(0)
        return await asyncio.gather(watch, *calls, return_exceptions=True)

    assert {type(each) for each in asyncio.run(use())} == {shoal.NotRunning}


def test_a_commit_is_not_acknowledged_until_it_is_replicated(server, keep):
    store = keep(shoal.sync.connect(server.url(), timeout=120))
    store.put("a", b"1")
    standby = keep(Postgres(server))
    server.require_standby()
    standby.kill()

    with ThreadPoolExecutor(1) as pool:
        put = pool.submit(store.put, "a", b"2")
        until(lambda: server.sql(WAITING))
        first = server.sql(WAITING)
        server.sql("SELECT pg_cancel_backend(%s)", [first])  # commits with a warning
        until(lambda: put.done() or server.sql(WAITING) not in {None, first})
        assert not put.done()
        standby.start()
        assert put.result().version == 2


def test_a_restart_does_not_expose_an_unreplicated_write(server, keep):
    reader = keep(shoal.sync.connect(server.url(), timeout=120))
    writer = keep(shoal.sync.connect(server.url()))
    writer.put("a", b"1")
    standby = keep(Postgres(server))
    server.require_standby()
    standby.kill()
    give_up_after(writer, 1)
    with pytest.raises(shoal.OutcomeUnknown):
        writer.put("a", b"2")
    until(lambda: server.sql(WAITING))

    server.restart()

    with ThreadPoolExecutor(1) as pool:
        get = pool.submit(reader.get, "a")
        until(lambda: get.done() or server.sql(WAITING))
        assert not get.done()
        standby.start()
        assert get.result().value == b"2"


def test_a_standby_is_never_read(server, keep, monkeypatch):
    store = keep(shoal.sync.connect(server.url()))
    store.put("a", b"1")
    standby = keep(Postgres(server))
    with monkeypatch.context() as patch, pytest.raises(shoal.Unreachable, match="read-only"):  # noqa: PT012
        patch.setattr(backend, "CONNECT_TIME", 0)
        shoal.sync.connect(f"{standby.url()}&connect_timeout=60").start()

    # A pooler keeps its clients' connections when the server behind it is demoted.
    pooled = keep(shoal.sync.connect((pooler := keep(PgBouncer(server))).url()))
    server.kill()
    (server.data / "standby.signal").touch()
    server.start()
    until(pooler.is_ready, 60)
    give_up_after(pooled, 2)
    with pytest.raises(shoal.NoAnswer):
        pooled.get("a", stale=True)


def test_a_failover_that_loses_writes_ends_holds_and_watches(server, keep):
    keep(shoal.sync.connect(server.url())).put("a", b"kept")
    standby = keep(Postgres(server))
    holder, waiter = (keep(shoal.sync.connect(both(server, standby))) for _ in range(2))
    lock, tokens = holder.lock("lock", ttl=600), []
    lock.acquire()

    def wait():
        with waiter.lock("lock", ttl=600) as hold:
            assert not lock.is_held
            tokens.append(hold.fencing)

    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(wait)
        until(lambda: standby.sql("SELECT count(*) FROM shoal.keys WHERE owner IS NOT NULL") == 2)
        standby.kill()
        lost = holder.put("a", b"lost")
        watch = holder.watch("a", after=lost.mod_revision)
        server.kill()
        standby.start()
        standby.promote()

        with pytest.raises(shoal.WatchLost):
            next(watch)
        waiting.result(120)
    assert holder.get("a").value == b"kept"
    assert tokens[0] > 10**15 > lost.mod_revision


# --- linearizability


def record_operations(url, first):
    """Print each call and each result, with the time, until the process is killed."""

    def operate(name, *arguments, run):
        print(json.dumps([time.monotonic_ns(), number, name, arguments]), flush=True)
        result = run()
        print(json.dumps([time.monotonic_ns(), number, "returned", result]), flush=True)
        return result

    def get():
        entry = store.get("x")
        return entry and int(entry.value)

    with shoal.sync.connect(url) as store:
        for number in itertools.count(first, 10):
            with suppress(shoal.NoAnswer, shoal.OutcomeUnknown):
                seen, put = operate("read", run=get), txn.put("x", b"%d" % number)
                if seen is None or number % 30 < 10:
                    operate("write", number, run=lambda: store.transact(put) and None)  # noqa: B023
                else:
                    when = [txn.value_is("x", b"%d" % seen)]
                    operate("swap", seen, number, run=lambda: bool(store.transact(put, when=when)))  # noqa: B023
            time.sleep(0.005)


def test_histories_are_linearizable_across_crashes_pauses_and_a_promotion(server, keep, tmp_path):
    standby = keep(Postgres(server))
    server.require_standby()
    logs, clients = [tmp_path / f"{number}" for number in range(3)], []
    for number, log in enumerate(logs):
        code = f"from {__name__} import *; record_operations({both(server, standby)!r}, {number})"
        clients.append(subprocess.Popen([sys.executable, "-c", code], stdout=keep(log.open("w"))))

    def progress(active):
        goals = {log: log.read_text().count("returned") + 20 for log in active}
        until(lambda: all(log.read_text().count("returned") > goals[log] for log in goals), 120)

    try:
        progress(logs)
        for client, log in 2 * list(zip(clients, logs, strict=True)):
            client.send_signal(signal.SIGSTOP)
            progress([each for each in logs if each != log])
            client.send_signal(signal.SIGCONT)
        for _ in range(2):
            server.restart()
            progress(logs)
        clients[0].send_signal(signal.SIGSTOP)
        server.kill()
        standby.promote()
        progress(logs[1:])
        clients[0].send_signal(signal.SIGCONT)
        progress(logs)
    finally:
        for client in clients:
            client.kill()
            client.wait()

    recorder, calls, changes = Recorder(), {}, 0
    kinds = {"read": Read, "write": Write, "swap": CompareAndSet}
    lines = [json.loads(line) for log in logs for line in log.read_text().split("\n")[:-1]]
    for _, number, name, detail in sorted(lines, key=lambda line: line[0]):
        if name == "returned":
            recorder.returned(calls.pop(number)[0], detail)
        else:
            calls[number] = recorder.called(number, kinds[name](*detail, key="x")), name
        changes += name == "write" or detail is True
    report = check(Registers(), recorder.operations)
    assert report, str(report)
    in_doubt = sum(name == "swap" for _, name in calls.values())
    with shoal.sync.connect(standby.url()) as store:
        assert store.get("x").version <= changes + in_doubt, "a write was applied twice"


def test_a_publication_of_all_tables_stops_no_write(server, keep):
    server.sql("CREATE PUBLICATION everything FOR ALL TABLES")
    store = keep(shoal.sync.connect(server.url()))
    assert store.put("a", b"").version == 1

    server.sql("ALTER TABLE shoal.head REPLICA IDENTITY NOTHING")
    with pytest.raises(shoal.StoreRefused, match="replica identity"):
        store.put("b", b"")


def test_a_logical_subscriber_can_take_over(keep):
    source, target = keep(Postgres(wal_level="logical")), keep(Postgres())
    origin, copy = (
        f"host=127.0.0.1 port={it.port} user=admin dbname=app" for it in (source, target)
    )
    with shoal.sync.connect(source.url()) as store, store.lock("lock", ttl=60) as hold:
        target.run("psql", copy, input=source.run("pg_dump", "--schema-only", origin))
        source.sql("CREATE PUBLICATION everything FOR ALL TABLES")
        target.sql(f"CREATE SUBSCRIPTION everything CONNECTION '{origin}' PUBLICATION everything")
        until(lambda: target.sql("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel"), 120)
        source.sql(f"SELECT shoal.guard('lock', {hold.fencing}), shoal.enqueue('mail', 'moved')")
        revision = store.put("a", b"1").mod_revision
        source.sql("SELECT shoal.enqueue('mail', 'pending')")
        until(lambda: target.sql("SELECT true FROM shoal.incoming WHERE value = 'pending'"), 120)
        target.sql("DROP SUBSCRIPTION everything")

    with shoal.sync.connect(target.url()) as store:
        assert (store.get("a").mod_revision, store.queue("mail").size()) == (revision, 2)


def test_a_restart_counts_as_a_failover_without_wal_functions(server, keep):
    server.sql("REVOKE EXECUTE ON FUNCTION pg_current_wal_lsn FROM PUBLIC")
    store = keep(shoal.sync.connect(server.url()))
    assert store.put("a", b"").mod_revision == 2

    server.restart()

    assert store.put("b", b"").mod_revision > 10**15
