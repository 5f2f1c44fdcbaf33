"""Quotas, alarms and compaction."""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence

import grpc
import pytest

import shoal.etcd
from raft import Persist
from shoal.storage.log_directory import LogDirectory
from tests.shoal.etcd.client import Client


def test_beyond_the_quota_only_what_makes_room_is_allowed() -> None:
    with shoal.etcd.server(quota_backend_bytes=100_000) as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a", value=b"." * 90_000)
        lease = client("Lease/LeaseGrant", TTL=60).ID
        client("KV/Put", key=b"leased", lease=lease)
        with pytest.raises(grpc.RpcError, match="database space exceeded"):
            client("KV/Put", key=b"b", value=b"." * 90_000)
        assert client("Maintenance/Alarm").alarms[0].alarm == 1

        client("KV/DeleteRange", key=b"a")
        client("Lease/LeaseRevoke", ID=lease)  # a change of its own, as no key can be written
        revision = client("KV/Range", key=b"a").header.revision
        client("KV/Compact", revision=revision)
        client("Maintenance/Defragment")
        assert client("Maintenance/Status").dbSize < 10_000
        client("Maintenance/Alarm", action="DEACTIVATE", alarm="NOSPACE")

        client("KV/Put", key=b"b", value=b"." * 90_000)


def test_the_past_is_forgotten_when_its_time_is_over() -> None:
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


def test_a_snapshot_is_written_beside_the_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """It may have a gigabyte, and clients wait for answers meanwhile."""
    threads, write = [], LogDirectory.write

    def noted(disk: LogDirectory, persists: Sequence[Persist]) -> int:
        if any(persist.snapshot is not None for persist in persists):
            threads.append(threading.current_thread().name)
        return write(disk, persists)

    monkeypatch.setattr(LogDirectory, "write", noted)
    with shoal.etcd.server() as etcd:
        client = Client(etcd)
        client("KV/Put", key=b"a")
        client("Maintenance/Defragment")

    assert len(threads) == 1
    assert threads != ["etcd"]  # that of the event loop
