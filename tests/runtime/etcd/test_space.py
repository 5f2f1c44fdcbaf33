"""Quotas, alarms and compaction."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from random import Random

import grpc
import pytest

import shoal.etcd
from kvstore.dialects.etcd import Etcd
from kvstore.dialects.etcd.messages import DeleteRangeRequest, PutRequest
from raft import Persist
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.servers.etcd.state.usage import EMPTY, Usage
from tests.runtime.etcd.client import Client
from tests.support.in_process import in_process

pytestmark = pytest.mark.real_time


@pytest.mark.slow
def test_beyond_the_quota_only_requests_that_free_space_are_allowed() -> None:
    with shoal.etcd.server(quota_backend_bytes=100_000) as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a", value=b"." * 90_000)
        with pytest.raises(grpc.RpcError, match="database space exceeded"):
            client("KV/Put", key=b"b", value=b"." * 90_000)
        assert client("Maintenance/Alarm").alarms[0].alarm == 1

        client("KV/DeleteRange", key=b"a")
        revision = client("KV/Range", key=b"a").header.revision
        client("KV/Compact", revision=revision)
        client("Maintenance/Defragment")
        assert client("Maintenance/Status").dbSize < 10_000
        client("Maintenance/Alarm", action="DEACTIVATE", alarm="NOSPACE")

        client("KV/Put", key=b"b", value=b"." * 90_000)


@pytest.mark.slow
def test_history_is_compacted_after_its_retention_time() -> None:
    with shoal.etcd.server(auto_compaction_retention="200ms") as etcd:
        client = Client(etcd)
        first = client("KV/Put", key=b"a", value=b"1").header.revision
        client("KV/Put", key=b"a", value=b"2")
        deadline = time.monotonic() + 20

        while client("Maintenance/HashKV").compact_revision < first + 1:
            assert time.monotonic() < deadline
            time.sleep(0.01)

        with pytest.raises(grpc.RpcError, match="has been compacted"):
            client("KV/Range", key=b"a", revision=first)


@pytest.mark.slow
def test_writing_a_snapshot_does_not_block_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may have a gigabyte, and clients wait for answers meanwhile."""
    threads, write = [], LogDirectory.write

    def noted(disk: LogDirectory, persists: Sequence[Persist]) -> int:
        if any(persist.snapshot is not None for persist in persists):
            threads.append(threading.current_thread().name)
        return write(disk, persists)

    monkeypatch.setattr(LogDirectory, "write", noted)
    with in_process("etcd") as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a")
        client("Maintenance/Defragment")

    assert set(threads) == {"shoal-disk"}


@pytest.mark.slow
def test_a_small_database_that_is_compacted_stays_below_its_quota() -> None:
    with shoal.etcd.server(quota_backend_bytes=200_000) as etcd:
        client = Client(etcd)
        for number in range(40):
            revision = client("KV/Put", key=b"a", value=b"." * 20_000).header.revision
            if number % 5 == 0:
                client("KV/Compact", revision=revision)


def test_the_size_is_the_same_when_counted_incrementally_and_from_scratch() -> None:
    rng, etcd = Random(1), Etcd()
    usage = Usage(etcd)
    for _ in range(500):
        key = b"%d" % rng.randrange(9)
        if rng.random() < 0.7:
            etcd.put(PutRequest(key, b"." * rng.randrange(99)))
        elif rng.random() < 0.7:
            etcd.delete_range(DeleteRangeRequest(key, b"9"))
        elif etcd.revision > etcd.compacted_revision + 1:
            etcd.compact(rng.randint(etcd.compacted_revision + 1, etcd.revision))
        if rng.random() < 0.3:
            assert usage.size == Usage(etcd).size
    etcd.put(PutRequest(b"a", b"." * 1000))
    etcd.delete_range(DeleteRangeRequest(b"\0", b"\0"))
    assert usage.size > EMPTY + 1000

    etcd.compact(etcd.revision)

    assert usage.size == EMPTY
