"""The etcd client behind a proxy or a load balancer, at etcd's quota, and with a key prefix."""

import asyncio
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress

import grpc
import pytest

import shoal
import shoal.sync
from kvstore import Put, Range, Txn
from shoal import txn
from shoal.base.net.addresses import format_address
from tests.interop.agents import until
from tests.interop.conftest import required
from tests.interop.servers import ETCD, Etcd
from tests.shoal.coordination import conformance
from tests.support.ports import free_address

pytestmark = pytest.mark.interop


class Rig:
    def __init__(self, address, path=""):
        self.url = f"etcd://{format_address(address)}{path}"

    def connect(self, **options):
        return shoal.connect(self.url, **options)


@pytest.fixture(scope="module")
def proxy(etcd, tmp_path_factory):
    def listens():
        with socket.socket() as probe:
            return probe.connect_ex(address) == 0

    address = free_address()
    command = [ETCD, "grpc-proxy", "start", f"--endpoints={format_address(etcd.address)}"]
    command += [f"--listen-addr={format_address(address)}"]
    command += [f"--data-dir={tmp_path_factory.mktemp('proxy')}"]
    with subprocess.Popen(command, stderr=subprocess.DEVNULL) as process:
        try:
            until(listens)
            yield address
        finally:
            process.kill()


def test_a_lock_outlives_its_ttl_behind_the_proxy(proxy):
    with shoal.sync.connect(Rig(proxy).url) as store, store.lock("job", ttl=6) as hold:
        assert not hold.wait_lost(9)


@pytest.mark.parametrize(
    "scenario",
    [
        conformance.keys_and_revisions,
        conformance.misuse_raises_the_same_exceptions,
        conformance.listings_are_paged,
        conformance.transactions_are_atomic,
        conformance.watches_deliver_every_change_and_resume,
        conformance.locks_exclude_and_fence,
        conformance.queues_barriers_counters_and_views,
    ],
)
def test_conformance_with_a_prefix_behind_the_proxy(proxy, scenario):
    asyncio.run(asyncio.wait_for(scenario(Rig(proxy, "/app"), f"{scenario.__name__}/"), 120))


@pytest.mark.essential
def test_a_path_confines_the_client(etcd):
    with ExitStack() as stack:
        root, one, two = (
            stack.enter_context(shoal.sync.connect(Rig(etcd.address, path).url))
            for path in ("/", "/my%20app", "/my%20app2/")
        )
        for key in ("my app", "my app0", "zebra"):
            root.put(key, b"")
        with closing(one.watch_all("", after=root.put("before", b"").mod_revision)) as watch:
            two.put("key", b"2")
            one.put("key", b"1")
            event = next(watch)
        assert (event.key, event.entry.value) == ("key", b"1")
        assert one.read(Range(start="a")).keys == ("key",)
        with one.lock("same"), two.lock("same", timeout=0):
            pass
        assert one.delete_all(everything=True) == 1
        assert root.keys("my app") == ["my app", "my app0", "my app2/key"]
        assert root.get("zebra")
        assert one.url.endswith("/my%20app")


def test_only_contenders_are_reported_as_leaders(etcd):
    with shoal.sync.connect(Rig(etcd.address).url) as store:
        store.put(f"sessions/{'ab' * 16}", b"", ttl=600)
        with pytest.raises(shoal.Refused, match="not a contender's key"):
            store.election("sessions").leader()
        with store.lock("outer/inner", ttl=60):
            assert store.election("outer").leader() is None
            assert not store.election("outer").lead().acquire(timeout=0)


def test_writes_at_the_quota(tmp_path):
    def fill(writer):
        with suppress(shoal.OutcomeUnknown):  # StoreRefused would promise that nothing was stored
            for number in range(1000):
                store.put(f"{writer}/{number}", bytes(200_000))

    required(ETCD, "etcd", "etcd-server")
    with ExitStack() as stack:
        server = Etcd(tmp_path, "--quota-backend-bytes=4000000")
        stack.callback(server.kill)
        store = stack.enter_context(shoal.sync.connect(Rig(server.address).url))
        store.put("old", b"")
        with ThreadPoolExecutor(16) as pool:
            list(pool.map(fill, range(16)))
        until(lambda: server.call("maintenance/alarm").get("alarms"))

        for write in (
            lambda: store.put("new", b"", if_revision=0),
            lambda: store.transact(txn.put("new", b"", if_revision=0), when=[txn.exists("old")]),
            lambda: store.execute(Txn(then=(Txn(then=(Put("new"),)),))),
        ):
            with pytest.raises(shoal.OutcomeUnknown, match="space exceeded"):
                write()
        with pytest.raises(shoal.ShoalError, match="space exceeded"):
            store.lock("job").acquire()
        assert store.get("new") is None
        assert store.delete("old")


class NoLeader(grpc.GenericRpcHandler):
    def service(self, _):
        return grpc.unary_unary_rpc_method_handler(
            lambda _, context: context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")
        )


def test_the_client_leaves_a_leaderless_member_behind_a_load_balancer(etcd):
    async def copy(reader, writer):
        with suppress(OSError), closing(writer):
            while data := await reader.read(65536):
                writer.write(data)

    async def balance(reader, writer):
        members.reverse()  # round robin
        far_reader, far_writer = await asyncio.open_connection(*members[0])
        await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer))

    async def main():
        with closing(await asyncio.start_server(balance, "127.0.0.1", 0)) as balancer:
            async with Rig(balancer.sockets[0].getsockname()).connect() as store:
                await store.put("balanced", b"1")
                assert (await store.get("balanced")).version == 1

    leaderless = grpc.server(ThreadPoolExecutor(2), handlers=[NoLeader()])
    members = [etcd.address, ("127.0.0.1", leaderless.add_insecure_port("127.0.0.1:0"))]
    leaderless.start()
    try:
        asyncio.run(main())
    finally:
        leaderless.stop(0)


def test_the_client_works_without_assert_statements(etcd):
    program = f"""
import shoal.sync
with shoal.sync.connect("{Rig(etcd.address, "/optimised").url}") as store, store.lock("a"):
    store.queue("mail").put(b"hello")
    with store.queue("mail").take() as job:
        print(__debug__, job.value)
"""
    output = subprocess.check_output([sys.executable, "-O", "-c", program])

    assert output == b"False b'hello'\n"
