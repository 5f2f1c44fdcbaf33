"""Shoal reads a real etcd's snapshots, and a real etcd reads Shoal's snapshots."""

from __future__ import annotations

import asyncio
import gzip
import shutil
import subprocess
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given
from hypothesis import strategies as st

import shoal.etcd
from kvstore.dialects.etcd.messages import (
    DeleteRangeRequest,
    EtcdError,
    PutRequest,
    RangeRequest,
    TxnRequest,
)
from shoal.errors import CannotStart
from shoal.runtime.servers.etcd.command import run_command
from shoal.runtime.servers.etcd.snapshots import restoring
from shoal.runtime.servers.etcd.snapshots.bolt_reader import BoltReader
from shoal.runtime.servers.etcd.snapshots.bolt_writer import BoltWriter
from shoal.runtime.servers.etcd.snapshots.loading import NotASnapshot, read_database
from shoal.runtime.servers.etcd.snapshots.saving import write_database
from shoal.runtime.servers.etcd.state.importing import export_state, parts
from shoal.runtime.servers.etcd.state.replica import EtcdReplica
from shoal.runtime.servers.etcd.state.requests import encode_request
from shoal.runtime.servers.etcd.state.state import State
from tests.interop.conftest import required
from tests.runtime.etcd.client import Client
from tests.runtime.etcd.processes import Cluster
from tests.support.etcd.snapshot import SNAPSHOT

pytestmark = pytest.mark.real_time


def saved(state: State) -> bytes:
    file = BytesIO()
    for _ in write_database(state, file):
        pass
    data = file.getvalue()
    return data + sha256(data).digest()


@pytest.mark.slow
def test_restore_reports_unused_flags_and_no_python_warning(tmp_path, capsys, recwarn) -> None:
    file = tmp_path / "s.db"
    file.write_bytes(gzip.decompress(SNAPSHOT.read_bytes()))
    flags = [f"--data-dir={tmp_path / 'new'}", "--initial-cluster=default=http://127.0.0.1:1"]

    assert run_command(["restore", str(file), *flags], "shoal etcd") == 0

    assert [each for each in recwarn if each.category is RuntimeWarning] == []
    assert "does not use --initial-cluster;" in capsys.readouterr().err


def test_a_real_snapshot_has_its_revisions_leases_and_users() -> None:
    state = read_database(gzip.decompress(SNAPSHOT.read_bytes()))

    etcd = state.etcd
    etcd.store.check_invariants()
    assert (etcd.revision, etcd.compacted_revision) == (33, 12)
    assert [kv.value for kv in etcd.range(RangeRequest(b"k", b"l")).kvs][:2] == [b"28", b"29"]
    assert etcd.range(RangeRequest(b"k0", revision=20)).kvs[0].value == b"14"
    with pytest.raises(EtcdError, match="compacted"):
        etcd.range(RangeRequest(b"k0", revision=11))
    (lease,) = etcd.lease_leases().leases
    assert etcd.lease_time_to_live(lease, keys=True).keys == (b"leased",)
    assert state.users.users["root"].roles == {"r"}


@pytest.mark.slow
def test_a_written_snapshot_is_read_back_as_the_same_state() -> None:
    state = State()
    etcd = state.etcd
    etcd.lease_grant(60, 7, now=0)
    etcd.txn(TxnRequest(success=(PutRequest(b"a", b"1", 7), PutRequest(b"b", b"2"))))
    for number in range(3000):
        etcd.put(PutRequest(b"many/%d" % (number % 700), b"." * (number % 7) * 1000))
    etcd.delete_range(DeleteRangeRequest(b"many/1", b"many/2"))
    etcd.compact(2000)
    etcd.put(PutRequest(b"a", b"3"))

    copy = read_database(saved(state))

    everything = RangeRequest(b"\0", b"\0")
    assert copy.etcd.range(everything) == etcd.range(everything)
    past = RangeRequest(b"\0", b"\0", revision=2500)
    assert copy.etcd.range(past) == etcd.range(past)
    assert copy.etcd.compacted_revision == 2000
    assert copy.export() == state.export()


@pytest.mark.slow
def test_a_server_that_joins_while_a_snapshot_is_restored_has_all_of_it() -> None:
    state = State()
    for number in range(3):
        state.etcd.put(PutRequest(b"%d" % number, b"." * 1_000_000))
    requests = [
        encode_request("Import", "", part.SerializeToString())[1:]
        for part in parts(export_state(state))
    ]
    replica, late = EtcdReplica(), EtcdReplica()
    replica.run(requests[0], 0)

    late.restore(replica.snapshot())

    for request in requests[1:]:
        assert replica.run(request, 0) == late.run(request, 0)
    assert late.state.etcd.revision == state.etcd.revision
    assert late.snapshot() == replica.snapshot()


rows = st.dictionaries(st.binary(max_size=9), st.sampled_from([b"", b"v", b"v" * 5000]), max_size=9)


@pytest.mark.slow
@given(st.dictionaries(st.binary(min_size=1, max_size=5), rows, max_size=4), st.integers(1, 400))
def test_buckets_are_read_as_they_were_written(
    buckets: dict[bytes, dict[bytes, bytes]], times: int
) -> None:
    many = {
        name: {
            b"%b%d" % (key, each): value for key, value in found.items() for each in range(times)
        }
        for name, found in buckets.items()
    }
    file = BytesIO()
    writer = BoltWriter(file)
    for name, found in many.items():
        writer.bucket(name, found.items())
    writer.finish()

    reader = BoltReader(file.getvalue())

    for name, found in many.items():
        assert list(reader.bucket(name)) == sorted(found.items())
    assert list(reader.bucket(b"no such bucket")) == []


@pytest.mark.slow
@given(st.integers(0, 24_576), st.integers(1, 255))
def test_damage_is_refused_or_harmless(place: int, change: int) -> None:
    data = bytearray(gzip.decompress(SNAPSHOT.read_bytes()))
    data[place] ^= change
    with pytest.raises(NotASnapshot, match="checksum"):
        read_database(bytes(data))

    try:  # a copy of the file has no checksum
        read_database(bytes(data[:-32]))
    except NotASnapshot:
        return


@pytest.mark.parametrize("data", [b"", b"text", bytes(8192), b"PK\3\4" * 3000])
def test_a_file_that_is_not_a_snapshot_is_rejected(data: bytes) -> None:
    with pytest.raises(NotASnapshot):
        read_database(data)


@pytest.mark.interop
def test_three_servers_restore_a_snapshot_and_a_real_etcd_reads_their_snapshot(
    tmp_path: Path,
) -> None:
    required(shutil.which("etcdctl"), "etcdctl", "etcd-client")
    snapshot = tmp_path / "snapshot"
    snapshot.write_bytes(gzip.decompress(SNAPSHOT.read_bytes()))
    cluster = Cluster(tmp_path, restore=snapshot)
    try:
        assert cluster.ctl("get", "k0", "--rev=20").split() == ["k0", "14"]
        for number in range(3):
            assert cluster.ctl("get", "k0", at=number).split() == ["k0", "28"]
        cluster.ctl("snapshot", "save", f"{snapshot}2", at=0)
    finally:
        cluster.close()

    line = ["etcdctl", "snapshot", "restore", f"{snapshot}2", "--data-dir", str(tmp_path / "real")]
    done = subprocess.run(
        line, env={"ETCDCTL_API": "3", "PATH": "/usr/bin"}, capture_output=True, check=False
    )
    assert done.returncode == 0, done.stderr


def test_the_server_refuses_to_start_on_an_upstream_etcd_directory(tmp_path: Path) -> None:
    (tmp_path / "member" / "snap").mkdir(parents=True)

    server = shoal.etcd.server(data_dir=tmp_path)
    with pytest.raises(CannotStart, match="shoal etcd restore"), server:
        pass

    assert [path.name for path in tmp_path.iterdir()] == ["member"]


def staged(directory: Path, *, is_former: bool = False) -> Path:
    """Write a staging file for `SNAPSHOT`, in the current format or in the format of Shoal 0.1."""
    data = gzip.decompress(SNAPSHOT.read_bytes())
    (directory / "snapshot").write_bytes(data)
    restoring.prepare(directory / "snapshot", directory / "staged")
    file = directory / "staged" / restoring.NAME
    if is_former:
        file.write_bytes(export_state(read_database(data)))
    return file


@pytest.mark.slow
@pytest.mark.parametrize("is_former", [False, True])
@pytest.mark.parametrize("writes", [1, 40])
def test_a_snapshot_that_the_cluster_did_not_import_is_kept_and_reported(
    tmp_path: Path, writes: int, is_former: bool
) -> None:
    data = tmp_path / "data"
    with shoal.etcd.server(data_dir=data) as server:
        client = Client(server)
        for _ in range(writes):
            client("KV/Put", key=b"a")
        client.channel.close()
    shutil.copy(staged(tmp_path, is_former=is_former), data)

    with pytest.raises(CannotStart, match="without importing"), shoal.etcd.server(data_dir=data):
        pass

    assert (data / restoring.NAME).exists()


@pytest.mark.slow
@pytest.mark.parametrize("is_former", [False, True])
def test_a_snapshot_that_the_cluster_imported_earlier_is_deleted(
    tmp_path: Path, is_former: bool
) -> None:
    data = staged(tmp_path, is_former=is_former).parent
    with shoal.etcd.server(data_dir=data) as server:
        client = Client(server)
        client("KV/Put", key=b"k0")
        client.channel.close()
    (tmp_path / "late").mkdir()
    shutil.copy(staged(tmp_path / "late"), data)

    with shoal.etcd.server(data_dir=data):
        assert not (data / restoring.NAME).exists()


def test_a_follower_warns_while_the_leader_imports_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(restoring, "WARNING_DELAY", 0)
    file, state = staged(tmp_path), State()
    backend = Mock(etcd=state.etcd, users=state.users, catch_up=AsyncMock())
    backend.copy.state, backend.node.leads = state, False

    async def wait_until(condition, timeout=None):
        while timeout is None and not condition():  # noqa: ASYNC110
            await asyncio.sleep(0)
        return condition()

    backend.node.wait_until = wait_until

    async def main() -> None:
        waiting = asyncio.create_task(restoring.restore(backend, file.parent, Mock()))
        async with asyncio.timeout(20):
            while not caplog.messages:  # noqa: ASYNC110
                await asyncio.sleep(0)
        state.etcd.put(PutRequest(b"a"))
        with pytest.raises(CannotStart, match="without importing"):
            await waiting

    asyncio.run(main())

    (warning,) = caplog.messages
    assert "the leader is not importing the snapshot" in warning
    assert file.exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("method", "fields"),
    [
        ("Auth/UserAdd", {"name": "ann", "password": "secret"}),
        ("Auth/RoleAdd", {"name": "readers"}),
        ("Lease/LeaseGrant", {"TTL": 600}),
    ],
)
def test_a_late_import_does_not_replace_users_roles_or_leases(
    tmp_path: Path, method: str, fields: dict[str, object]
) -> None:
    data = tmp_path / "data"
    with shoal.etcd.server(data_dir=data) as server:
        client = Client(server)
        client(method, **fields)
        client.channel.close()
    shutil.copy(staged(tmp_path), data)

    with pytest.raises(CannotStart, match="without importing"), shoal.etcd.server(data_dir=data):
        pass

    assert (data / restoring.NAME).exists()


def test_an_import_stops_when_another_server_accepts_a_write(tmp_path: Path) -> None:
    large, state = State(), State()
    large.etcd.put(PutRequest(b"a", b"." * 1_000_000))
    large.etcd.put(PutRequest(b"b", b"." * 1_000_000))
    (tmp_path / restoring.NAME).write_bytes(export_state(large))

    async def write(*_: object) -> None:
        assert not state.etcd.lease_leases().leases, "the import continued"
        state.etcd.lease_grant(60, 7, now=0)

    backend = Mock(etcd=state.etcd, users=state.users, catch_up=AsyncMock(), write=write)
    backend.node.wait_until = AsyncMock(return_value=True)

    with pytest.raises(CannotStart, match="without importing"):
        asyncio.run(restoring.restore(backend, tmp_path, Mock()))


@pytest.mark.slow
def test_a_staging_file_of_shoal_0_1_with_a_lease_and_no_keys_is_imported(tmp_path: Path) -> None:
    state = State()
    state.etcd.lease_grant(600, 7, now=0)
    (tmp_path / restoring.NAME).write_bytes(export_state(state))

    with shoal.etcd.server(data_dir=tmp_path):
        assert not (tmp_path / restoring.NAME).exists()


@pytest.mark.parametrize("is_leader", [False, True])
@pytest.mark.parametrize("has_data", [False, True])
def test_an_empty_staging_file_of_shoal_0_1_is_deleted_without_an_import(
    tmp_path: Path, is_leader: bool, has_data: bool
) -> None:
    (tmp_path / restoring.NAME).write_bytes(export_state(State()))
    state = State()
    if has_data:  # another server started first, and accepted a write
        state.etcd.put(PutRequest(b"a"))
    change = AsyncMock(side_effect=[None, AssertionError("the import was repeated")])
    backend = Mock(etcd=state.etcd, users=state.users, catch_up=AsyncMock(), change=change)
    backend.node.leads = is_leader

    asyncio.run(asyncio.wait_for(restoring.restore(backend, tmp_path, Mock()), 10))

    change.assert_not_called()
    assert not (tmp_path / restoring.NAME).exists()


@pytest.mark.slow
def test_a_server_starts_with_an_empty_staging_file_of_shoal_0_1(tmp_path: Path) -> None:
    (tmp_path / restoring.NAME).write_bytes(export_state(State()))

    with shoal.etcd.server(data_dir=tmp_path):
        assert not (tmp_path / restoring.NAME).exists()
