"""Request limits, large reads, and many renewals or watches on one stream."""

import asyncio
import itertools
import queue
import time
import tracemalloc

import grpc
import pytest

import shoal.etcd
from kvstore.dialects.etcd import Etcd
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.servers.etcd.messages import pb
from shoal.runtime.servers.etcd.services import large_reads
from tests.runtime.etcd.client import Client
from tests.support.in_process import in_process

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def puts(count, first=0):
    return [
        {"request_put": {"key": b"k%05d" % n, "value": b"v"}} for n in range(first, first + count)
    ]


def test_raised_limits_admit_larger_requests_and_survive_a_restart():
    with shoal.etcd.server(max_txn_ops=1000, max_request_bytes=10 << 20) as etcd:
        client = Client(etcd, waits=True)
        client("KV/Txn", success=puts(1000))
        client("KV/Put", key=b"large", value=b"x" * 9_000_000)
        reads = [{"request_range": {"key": b"k00001"}}] * 200
        assert len(client("KV/Txn", success=reads).responses) == 200
        with pytest.raises(grpc.RpcError, match="too many operations"):
            client("KV/Txn", success=puts(1001))
        with pytest.raises(grpc.RpcError, match="request is too large"):
            client("KV/Put", key=b"large", value=b"x" * (10 << 20))

        etcd.stop()
        etcd.start()

        assert len(client("KV/Range", key=b"large").kvs[0].value) == 9_000_000


def test_lowered_limits_count_nested_operations():
    with shoal.etcd.server(max_txn_ops=3, max_request_bytes=1000) as etcd:
        client = Client(etcd)
        client("KV/Txn", success=[{"request_txn": {"success": puts(2)}}])
        with pytest.raises(grpc.RpcError, match="too many operations"):
            client("KV/Txn", success=[{"request_txn": {"success": puts(3)}}])
        with pytest.raises(grpc.RpcError, match="request is too large"):
            client("KV/Put", key=b"a", value=b"x" * 1000)


def test_a_read_in_slices_responds_like_any_other(monkeypatch):
    options = {
        "keys_only": (False, True),
        "limit": (0, 70),
        "revision": (0, 2),
        "sort_order": ("NONE", "DESCEND"),
        "sort_target": ("KEY", "MOD"),
        "min_mod_revision": (0, 3),
    }
    ranges = [
        {"key": b"k", "range_end": b"l", **dict(zip(options, values, strict=True))}
        for values in itertools.product(*options.values())
    ]
    others = {"key": b"absent"}, {"key": b"l", "range_end": b"k"}
    ranges += [{"key": b"\0", "range_end": b"\0", "revision": 1}, *others]
    operations = [{"request_range": each} for each in ranges]
    with in_process("etcd") as etcd:
        client = Client(etcd)
        client("KV/Txn", success=puts(100))
        client("KV/Txn", success=puts(100, first=50))
        client("KV/DeleteRange", key=b"k00020", range_end=b"k00030")

        def read_all():
            fails = [{"key": b"k00001", "version": 7}]
            txns = [{"success": operations}, {"compare": fails, "failure": operations[:3]}]
            return [client("KV/Range", **each) for each in ranges] + [
                client("KV/Txn", **each) for each in txns
            ]

        expected, pauses = read_all(), []

        async def sleep(seconds):
            pauses.append(seconds)

        monkeypatch.setattr(large_reads, "KEYS_MAX", 10)
        monkeypatch.setattr(large_reads, "PAGE", 7)
        monkeypatch.setattr("shoal.runtime.net.turns.TURN", 0)
        monkeypatch.setattr(large_reads, "asyncio", type("Asyncio", (), {"sleep": sleep}))

        assert read_all() == expected
        assert len(pauses) > 2 * len(ranges)


@pytest.mark.parametrize("compacts", [False, True])
def test_a_read_in_pages_sees_one_revision_despite_writes_and_compaction(monkeypatch, compacts):
    selected, select = [], Etcd.select

    def counting(etcd, request):
        found = select(etcd, request)
        if not request.count_only:
            selected.append(len(found.records))
        return found

    def write():
        deleted = client("KV/DeleteRange", key=b"k00090", range_end=b"l")
        client("KV/Txn", success=puts(20, first=80))
        if compacts:
            client("KV/Compact", revision=deleted.header.revision + 1)

    async def sleep(seconds):
        if len(selected) == 1:
            await asyncio.to_thread(write)

    with in_process("etcd") as etcd:
        client = Client(etcd)
        client("KV/Txn", success=puts(100))
        before = client("KV/Range", key=b"k", range_end=b"l")
        monkeypatch.setattr(Etcd, "select", counting)
        monkeypatch.setattr(large_reads, "KEYS_MAX", 10)
        monkeypatch.setattr(large_reads, "PAGE", 10)
        monkeypatch.setattr(large_reads, "asyncio", type("Asyncio", (), {"sleep": sleep}))

        during = client("KV/Range", key=b"k", range_end=b"l")

        assert selected == ([10, 100] if compacts else [10] * 10)
        after = client("KV/Range", key=b"k", range_end=b"l")
        assert before != after
        assert during == (after if compacts else before)


def test_renewals_of_one_stream_share_syncs(monkeypatch):
    writes, write = [], LogDirectory.write

    def slow_write(disk, persists):
        writes.append(time.sleep(0.02))
        return write(disk, persists)

    with in_process("etcd") as etcd:
        client = Client(etcd)
        leases = [client("Lease/LeaseGrant", TTL=60).ID for _ in range(3)] * 200
        monkeypatch.setattr(LogDirectory, "write", slow_write)
        requests = (pb.LeaseKeepAliveRequest(ID=lease) for lease in leases)
        responses = list(client.stream("Lease/LeaseKeepAlive", requests))

    assert [(each.ID, each.TTL) for each in responses] == [(lease, 60) for lease in leases]
    assert len(writes) < len(leases) / 3


def test_a_cancelled_watch_frees_its_memory_while_the_stream_stays_open():
    with in_process("etcd") as etcd:
        requests = queue.Queue()
        responses = Client(etcd).stream("Watch/Watch", iter(requests.get, None))
        tracemalloc.start()
        try:
            for number in range(1, 101):
                create = {"key": b"%d" % number + b"w" * 50_000, "watch_id": number}
                requests.put(pb.WatchRequest(create_request=create))
                requests.put(pb.WatchRequest(cancel_request={"watch_id": number}))
                assert next(responses).created
                assert next(responses).canceled
            kept, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
            requests.put(None)

    assert kept < 2_500_000  # half of the keys
