"""`shoal.connect` with a real etcd: other etcd clients, security settings and lost responses."""

import asyncio
import json
import shutil
import subprocess
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress

import pytest

import shoal
from kvstore import Check, Count, Create, Put, Range, SessionOpen, Txn
from shoal import txn
from shoal.base.net.addresses import format_address
from shoal.coordination.backends.backend import one_key
from shoal.runtime.etcd_api import pb
from shoal.runtime.remote.etcd.endpoints import Method
from tests.interop.agents import until
from tests.interop.conftest import required
from tests.interop.servers import ETCD, Etcd
from tests.interop.stores import SHOAL
from tests.support.certificates import Authority
from tests.support.etcd_backends import running
from tests.support.ports import free_place

pytestmark = pytest.mark.interop


@pytest.fixture
def url(etcd):
    return f"etcd://{format_address(etcd.address)}"


@pytest.fixture
def store(url):
    with shoal.sync.connect(url) as store:
        yield store


def etcdctl(server, *words):
    program = required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    return [program, f"--endpoints={format_address(server.address)}", *words]


@pytest.mark.essential
def test_an_etcdctl_lock_blocks_a_shoal_lock(etcd, store):
    with running(etcdctl(etcd, "lock", "theirs")) as holder:
        assert holder.stdout.readline().startswith("theirs/")
        assert not store.lock("theirs").acquire(timeout=0.2)
        holder.terminate()
        with store.lock("theirs", timeout=30):
            pass


def test_a_shoal_lock_blocks_etcdctl(etcd, store):
    lock = store.lock("ours", ttl=30)
    lock.acquire()
    with running(etcdctl(etcd, "lock", "ours", "echo", "locked")) as waiter:
        until(lambda: store.read(Count("ours/")).count == 2)
        with pytest.raises(subprocess.TimeoutExpired):
            waiter.wait(0.3)
        lock.release()
        assert waiter.stdout.readline() == "locked\n"


def test_elections_are_shared_with_etcdctl(etcd, store):
    election = store.election("boss", ttl=30)
    with election.lead(b"python"), running(etcdctl(etcd, "elect", "-l", "boss")) as listener:
        assert [listener.stdout.readline() for _ in range(2)][1] == "python\n"
    with running(etcdctl(etcd, "elect", "boss", "go")) as candidate:
        candidate.stdout.readline()
        assert election.leader().value == b"go"
        assert not election.lead().acquire(timeout=0)


def test_a_lock_under_a_prefix_of_plain_keys_fails_instead_of_waiting(store):
    store.put("config/colour", b"blue")

    with pytest.raises(shoal.Refused, match="'config/colour' has no lease"):
        store.lock("config").acquire()


@pytest.mark.parametrize(
    "command",
    [
        SessionOpen("s"),
        Create("a/", sequence="counter"),
        Put("unsupported", flags=1),
        Txn((Check("a", "lock", "=", ""),), (Put("unsupported"),)),
        Txn(then=(Txn(then=(Put("unsupported", cas=0),)),)),
        Txn(then=(Put("unsupported"), Check("unsupported"))),
    ],
)
def test_unsupported_operations_raise_before_anything_is_written(store, command):
    with pytest.raises(shoal.Refused, match="etcd does not support"):
        store.execute(command)

    assert store.get("unsupported") is None


def test_replicated_objects_need_shoals_servers(store):
    with pytest.raises(shoal.Refused, match="with a shoal:// URL"):
        store.replicated("shop", dict)


def test_binary_keys_of_other_clients_can_be_listed_and_deleted(etcd, store):
    etcd.call("kv/put", key="YmluL/8=", value="")  # bin/\xff

    assert store.keys("bin/") == ["bin/\udcff"]
    assert store.delete("bin/\udcff")


def test_a_listing_has_one_revision_and_survives_a_compaction(url, monkeypatch):
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.FIRST_PAGE", 1)

    async def main():
        async with shoal.connect(url) as store:
            await store.transact(*(txn.put(f"pages/{n}", b"0") for n in range(5)))
            read, pages = store._backend.read, []

            async def interfere(command, **options):
                pages.append(await read(command, **options))
                new = b"%d" % len(pages)
                done = await store.transact(*(txn.put(f"pages/{n}", new) for n in range(5)))
                if len(pages) == 1:
                    compact = pb.CompactionRequest(revision=done.results[0].entry.mod_revision)
                    method = Method("/etcdserverpb.KV/Compact", pb.CompactionResponse)
                    await store._backend._call(method, compact)
                return pages[-1]

            store._backend.read = interfere
            return (await store.select(Range("pages/")))[0]

    assert [entry.value for entry in asyncio.run(main())] == [b"2"] * 5


@asynccontextmanager
async def losing_responses(address):
    """Yield the address of a proxy, and an event: when set, the next response breaks its link."""
    armed = asyncio.Event()

    async def pipe(reader, writer, may_lose):
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if may_lose and armed.is_set() and _has_message(data):
                    armed.clear()
                    return
                writer.write(data)

    async def serve(reader, writer):
        back, forth = await asyncio.open_connection(*address)
        await asyncio.gather(pipe(reader, forth, False), pipe(back, writer, True))

    async with await asyncio.start_server(serve, "127.0.0.1") as server:
        yield format_address(server.sockets[0].getsockname()), armed


def _has_message(data):
    """Return whether HTTP/2 frames include one of the type DATA."""
    while len(data) >= 9 and data[3] != 0:
        data = data[9 + int.from_bytes(data[:3]) :]
    return len(data) >= 9


def test_a_write_whose_response_is_lost_is_not_repeated(etcd, monkeypatch):
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.CHECK_INTERVAL", 600)

    def blocking(url, arm):
        with shoal.sync.connect(url) as store:
            arm()
            with pytest.raises(shoal.OutcomeUnknown):
                store.put("lost", b"2")
            assert store.get("lost").version == 2
            arm()
            assert store.get("lost").version == 2

    async def main():
        async with losing_responses(etcd.address) as (address, armed):
            async with shoal.connect(f"etcd://{address}") as store:
                armed.set()
                with pytest.raises(shoal.OutcomeUnknown, match=address):
                    await store.put("lost", b"1")
                assert (await store.get("lost")).version == 1
                async with store.lock("lost", ttl=60):
                    pass
                armed.set()  # a ticket is removed and written again
                async with store.lock("lost", ttl=60, timeout=30):
                    assert not armed.is_set()
                assert await store.keys("lost/") == []
            await asyncio.to_thread(blocking, f"etcd://{address}", armed.set)

    asyncio.run(main())


def test_a_large_write_on_a_slow_link_outlasts_the_failed_probes(etcd, monkeypatch, caplog):
    monkeypatch.setattr("shoal.runtime.remote.etcd.endpoints.WRITE_TIME", 0.5)
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.CHECK_INTERVAL", 0.1)
    value = bytes(1_000_000)

    async def pipe(reader, writer):
        sent = 0
        with closing(writer), suppress(OSError):
            while data := await reader.read(1 << 16):
                if sent < 10_000 <= sent + len(data):
                    await asyncio.sleep(4)
                sent += len(data)
                writer.write(data)

    async def serve(reader, writer):
        back, forth = await asyncio.open_connection(*etcd.address)
        await asyncio.gather(pipe(reader, forth), pipe(back, writer))

    def write(address):  # not on the main thread, so that the probes share the connection
        with shoal.sync.connect(f"etcd://{address}", timeout=60) as store:
            assert store.put("slow", value).version == 1

    async def main():
        async with await asyncio.start_server(serve, "127.0.0.1") as proxy:
            await asyncio.to_thread(write, format_address(proxy.sockets[0].getsockname()))

    with caplog.at_level("INFO", "shoal.remote"):
        asyncio.run(main())

    assert "Deadline Exceeded" in caplog.text


def test_an_unreachable_endpoint_is_skipped_or_named(url):
    nobody = free_place()
    with shoal.sync.connect(f"{url},{nobody}") as store:
        assert store.get("absent") is None
    with pytest.raises(shoal.Unreachable, match=f"{nobody}: .*refused"):
        shoal.sync.connect(f"etcd://{nobody}", timeout=2).start()


def test_tokens_are_renewed_and_permissions_apply(tmp_path):
    required(ETCD, "etcd", "etcd-server")
    server = Etcd(tmp_path, "--bcrypt-cost=4")
    url = f"etcd://{format_address(server.address)}"

    def control(line):
        command = etcdctl(server, *line.split())
        subprocess.run(command, check=True, capture_output=True, timeout=60)

    def revoke_tokens():
        control("--user=root:r auth disable")
        control("auth enable")

    try:
        for line in (
            *("user add root:r", "user add app:p@ss", "role add app", "user grant-role app app"),
            "role grant-permission app readwrite web/n1",
            *("role grant-permission app --prefix readwrite app/", "auth enable"),
        ):
            control(line)
        with pytest.raises(shoal.Refused, match="requires a user"):
            shoal.sync.connect(url).start()
        with pytest.raises(shoal.Refused, match="rejects the user 'app'"):
            shoal.sync.connect(url, user="app", password="wrong").start()
        with shoal.sync.connect(url.replace("//", "//app:p%40ss@")) as store:
            first = store.put("app/a", b"1")
            revoke_tokens()
            assert store.put("app/a", b"2").version == 2
            revoke_tokens()
            with shoal.sync.timeout(30):
                assert next(store.watch("app/a", after=first.mod_revision)).entry.value == b"2"
                with store.lock("app/lock"), store.register("web/n1", b""):
                    pass
                with pytest.raises(shoal.StoreRefused, match="permission denied"):
                    store.put("other", b"")
                with pytest.raises(shoal.StoreRefused, match="permission denied"):
                    next(store.watch("other", after=1))
    finally:
        server.kill()


def test_tls_with_client_certificates(tmp_path):
    required(ETCD, "etcd", "etcd-server")
    (tmp_path / "other").mkdir()
    authority, other, address = Authority(tmp_path), Authority(tmp_path / "other"), free_place()
    own, client = authority.issue("server"), tuple(authority.issue("client").values())
    command = [ETCD, f"--data-dir={tmp_path / 'data'}", f"--listen-peer-urls=http://{free_place()}"]
    command += [f"--{name}-client-urls=https://{address}" for name in ("listen", "advertise")]
    command += [f"--cert-file={own['cert_file']}", f"--key-file={own['key_file']}"]
    command += [f"--trusted-ca-file={authority.file}", "--client-cert-auth"]
    with running(command):
        with shoal.sync.connect(f"etcds://{address}", tls=(authority.file, *client)) as store:
            assert store.put("secret", b"1").version == 1
        for scheme, tls, cause in (
            ("etcds", (other.file, *client), "(?i)verif"),
            ("etcds", authority.file, "(?i)certificate"),
            ("etcd", None, "etcds://"),
        ):
            with pytest.raises(shoal.Unreachable, match=cause) as error:
                shoal.sync.connect(f"{scheme}://{address}", tls=tls, timeout=1.5).start()
            assert address in str(error.value)


def test_the_command_line_moves_keys_in_both_directions(url, store, tmp_path):
    def kv(at, *words, given=None):
        command = [*SHOAL, "kv", words[0], "--at", at, *words[1:]]
        return subprocess.run(command, input=given, capture_output=True, check=True, timeout=60)

    with shoal.sync.Node("n1", directory=tmp_path, bind="127.0.0.1:0") as node:
        at = format_address(node.address)
        node.put("move/é", b"\xff")
        node.put("move/ttl", b"", ttl=600)
        exported = kv(at, "export", "move/").stdout
        kv(url, "import", given=exported)
        assert store.get("move/é").value == b"\xff"
        back = kv(url, "export", "move/").stdout
        assert json.loads(back) == json.loads(exported)
        node.delete_all("move/")
        kv(f"shoal://{at}", "import", given=back)
        assert node.get("move/ttl").ttl == 600_000
    assert int(kv(url, "lock", "job", "--", "sh", "-c", "echo $SHOAL_FENCING").stdout) > 0


@pytest.mark.parametrize(
    ("size", "fits"), [(1_200_000, True), (1_800_000, False), (6 << 20, False)]
)
def test_an_import_keeps_to_etcds_own_limit(url, store, size, fits):
    rows = [{"key": f"{size}/a", "value": ""}, {"key": f"{size}/b", "value": "AAAA" * (size // 3)}]
    command, given = [*SHOAL, "kv", "import", "--at", url], json.dumps(rows)

    done = subprocess.run(command, input=given, capture_output=True, text=True, check=False)

    assert ("nothing was imported" in done.stderr) != fits
    assert len(store.list(f"{size}/")) == 2 * fits


@pytest.mark.parametrize("clients", [1, 3])
def test_a_handoff_costs_two_requests_and_no_new_watch(url, monkeypatch, clients):
    monkeypatch.setattr("shoal.runtime.remote.etcd.store.CHECK_INTERVAL", 60)
    monkeypatch.setattr("shoal.coordination.holds.acquisition.MONITOR_DELAY", 60)
    tokens = []

    async def contend(store):
        for _ in range(20):
            async with store.lock("local", ttl=600, timeout=30) as hold:
                tokens.append(hold.fencing)
                await asyncio.sleep(0.001)
                tokens.append(hold.fencing)

    async def main():
        async with AsyncExitStack() as stack:
            stores = [await stack.enter_async_context(shoal.connect(url)) for _ in range(clients)]
            await asyncio.gather(*(contend(stores[number % clients]) for number in range(3)))
            # Each client also opens a lease, and reads the queue once its watch has started.
            assert sum(store._backend._endpoints.responses for store in stores) <= 2 * 60 + 6
            for store in stores:
                assert list(store._backend._stream._active) == [0]

    asyncio.run(main())
    assert tokens == sorted(tokens)
    assert len(set(tokens)) == 60


def test_waiting_for_one_key_applies_the_filter_to_past_changes(url):
    async def main():
        async with shoal.connect(url) as store:
            backend = store._backend

            def deletion(after, timeout=30):
                work = backend.wait_for_change(
                    one_key("filtered"), after, timeout, lambda event: event.entry is None
                )
                return backend.run(work)

            first = (await store.put("filtered", b"1")).mod_revision
            second = (await store.put("filtered", b"2")).mod_revision
            assert await deletion(first, 0.3) is None
            await store.delete("filtered")
            assert await deletion(first) == second + 1
            await store.put("filtered", b"3")
            assert await deletion(first) == second + 1

    asyncio.run(main())
