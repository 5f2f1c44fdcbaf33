"""`shoal zookeeper import` reproduces every node, or fails with an explanation."""

from __future__ import annotations

import gzip
import struct
import threading
import zlib
from contextlib import suppress
from random import Random

import pytest

import shoal.zookeeper
from shoal.command.main import main
from shoal.errors import CannotStart
from shoal.runtime.servers.zookeeper.originals.files import (
    NotReadable,
    find_files,
    read_directories,
)
from shoal.runtime.servers.zookeeper.wire.jute import (
    Reader,
    pack_buffer,
    pack_int,
    pack_text,
)
from shoal.runtime.servers.zookeeper.wire.requests import Op
from tests.interop.conftest import required
from tests.interop.servers import JAVA, ZooKeeper
from tests.runtime.zookeeper.raw import (
    Client,
    acl,
    connect,
    create,
    delete,
    multi,
    pack_long,
    read,
    set_acl,
    set_data,
    wait_for,
)
from tests.support.zookeeper.snapshots import write_snapshot

pytestmark = pytest.mark.real_time


def record(zxid, kind, body):
    entry = struct.pack(">qiqqi", 1, 0, zxid, 1_700_000_000_000, kind) + body
    return pack_long(zlib.adler32(entry)) + pack_buffer(entry) + b"B"


def setting(zxid, path="/a", digest=b""):
    return record(zxid, Op.SET_DATA, pack_text(path) + pack_text(str(zxid)) + pack_int(1) + digest)


def write_log(folder, zxid, *records):
    (folder / "version-2").mkdir(parents=True, exist_ok=True)
    path = folder / "version-2" / f"log.{zxid:x}"
    path.write_bytes(b"ZKLG" + struct.pack(">iq", 2, 0) + b"".join(records) + bytes(64))
    return path


A = "/a", b"old", 5, 5, 0


def run_import(folder, source, *options, more=""):
    (folder / "zoo.cfg").write_text(f"dataDir={folder / 'new'}\nclientPort=0\n{more}")
    return main(["zookeeper", "import", *options, str(source), str(folder / "zoo.cfg")])


def test_the_log_is_replayed_from_the_zxid_in_the_name_of_a_fuzzy_snapshot(tmp_path):
    snapshot = write_snapshot(tmp_path, 10, A, ("/z", b"12", 6, 12, 1))
    snapshot.with_name("snapshot.a.gz").write_bytes(gzip.compress(snapshot.read_bytes()))
    snapshot.unlink()
    write_log(tmp_path, 10, setting(10), setting(11), setting(12, "/z"))
    assert read_directories([tmp_path]).tree.nodes["/a"].data == b"11"


def test_a_failed_multi_changes_nothing(tmp_path):
    write_snapshot(tmp_path, 10, A)
    parts = (
        pack_int(Op.DELETE) + pack_buffer(pack_text("/a")) + pack_int(-1) + pack_buffer(bytes(4))
    )
    write_log(tmp_path, 11, record(11, Op.MULTI, pack_int(2) + parts))
    assert "/a" in read_directories([tmp_path]).tree.nodes


def test_a_torn_last_write_and_a_torn_last_snapshot_are_reported(tmp_path):
    write_snapshot(tmp_path, 10, A)
    write_snapshot(tmp_path, 11).write_bytes(b"ZKSN")
    write_log(tmp_path, 11, setting(11), setting(1 << 32 | 1), setting(1 << 32 | 2)[:-9])
    found = read_directories([tmp_path])
    assert (found.tree.zxid, found.epoch) == (1 << 32 | 1, 1)
    assert sum(line.startswith("warning") for line in found.report) == 2


@pytest.mark.parametrize(
    ("records", "message"),
    [
        ([setting(12)], "gap: zxid 0xa is followed by 0xc"),
        ([setting(11), setting(13)], "gap"),
        ([setting(11), setting(1 << 32 | 2)], "gap"),
        ([setting(11).replace(b"/a", b"/b"), setting(12)], "invalid checksum"),
        ([setting(11)[:9] + b"\1" + setting(11)[10:], setting(12)], "invalid length"),
        ([setting(11), bytes(60), setting(12)], "invalid checksum"),
        ([record(11, 77, b"")], "unknown transaction type"),
        ([setting(11, digest=pack_int(2) + pack_long(1))], "does not match ZooKeeper's digest"),
    ],
)
def test_a_damaged_or_incomplete_log_is_refused(tmp_path, records, message):
    write_snapshot(tmp_path, 10, A)
    write_log(tmp_path, 11, *records)
    with pytest.raises(NotReadable, match=message):
        read_directories([tmp_path])


def test_a_damaged_snapshot_and_one_that_is_ahead_of_the_log_are_refused(tmp_path):
    snapshot = write_snapshot(tmp_path, 10, ("/a", b"old", 5, 12, 1))
    write_log(tmp_path, 11, record(11, -10, pack_int(4000)))
    with pytest.raises(
        NotReadable, match=r"log ends at zxid 0xb, .* snapshot contains the later zxid 0xc"
    ):
        read_directories([tmp_path])
    snapshot.write_bytes(snapshot.read_bytes().replace(b"old", b"odd"))
    with pytest.raises(NotReadable, match="checksum does not match"):
        read_directories([tmp_path])


@pytest.mark.slow
def test_a_separate_log_directory_is_required_and_read(tmp_path, capsys):
    old, log = tmp_path / "old", tmp_path / "log"
    write_snapshot(old, 0)
    body = pack_text("/a") + pack_text("kept") + acl() + b"\0" + pack_int(1)
    write_log(log, 1, record(1, Op.CREATE, body))
    assert run_import(tmp_path, old) == 1
    assert "--log-dir" in capsys.readouterr().err
    assert run_import(tmp_path, old, more=f"dataLogDir={log}") == 0
    with shoal.zookeeper.server(dataDir=tmp_path / "new") as server, Client(server.port) as client:
        assert client.get("/a") == b"kept"


@pytest.mark.slow
def test_zxids_versions_and_large_nodes_are_kept_and_old_clients_are_admitted(tmp_path, capsys):
    last, large = 3 << 32 | 16, bytes(5 << 20)
    nodes = ("/a", large, 8, last, 3_000_000), ("/b", None, 5, 5, 0)
    write_snapshot(tmp_path / "new", last, *nodes, access=acl((31, "sasl", "kafka")))
    server = shoal.zookeeper.server(dataDir=tmp_path / "new")
    with pytest.raises(CannotStart, match="shoal zookeeper import"), server:
        pass

    assert run_import(tmp_path, tmp_path / "new") == 0
    report = capsys.readouterr().out
    assert "scheme sasl" in report
    assert "/a has 5242880 bytes" in report
    with (
        shoal.zookeeper.server(dataDir=tmp_path / "new", skipACL="yes") as server,
        Client(server.port, seen=last + 1000) as client,
    ):
        assert (client.get("/a"), client.get("/b")) == (large, None)
        assert struct.unpack_from(">qqqqi", client.do(read(Op.EXISTS, "/a"))) == (
            *(8, last, 1, 2, 3_000_000),
        )
        assert struct.unpack_from(">i", client.do(set_data("/a")), 32) == (3_000_001,)
    assert run_import(tmp_path, tmp_path / "new") == 1


def dump(client, path="/"):
    """Return the data, stat and ACL of every node, except for ZooKeeper's own."""
    found = {path: (client.get(path), client.do((Op.GET_ACL, pack_text(path))))}
    reader = Reader(client.do(read(Op.GET_CHILDREN, path)))
    for name in reader.vector(reader.text):
        if name != "zookeeper":
            found |= dump(client, f"{path.rstrip('/')}/{name}")
    return found


def write_randomly(port, seed):
    """Send random writes, many of which fail, from sessions that come and go."""
    rng = Random(seed)

    def request():
        path = "/app" + "".join(f"/{rng.randrange(6)}" for _ in range(rng.randint(1, 3)))
        access = acl((31, "world", "anyone"), (1, "digest", f"user{rng.randrange(500)}:hash"))
        return rng.choice(
            [
                *[create(path, rng.randbytes(20), access, rng.choice([0, 0, 1, 2]))] * 3,
                *[set_data(path, rng.randbytes(20)), delete(path)] * 2,
                set_data(f"/ballast/{rng.randrange(2000)}", rng.randbytes(20)),
                set_acl(path, access),
            ]
        )

    for _ in range(8):
        with connect(port) as client:
            for _ in range(200):
                parts = [each for each in (request(), request()) if each[0] != Op.SET_ACL]
                client.send(multi(*parts) if parts and rng.random() < 0.2 else request())
            for _ in range(200):
                client.receive()
            with suppress(ConnectionError):
                client.call((Op.CLOSE_SESSION, b""))


@pytest.mark.interop
def test_every_node_of_a_zookeeper_that_took_snapshots_under_load_is_imported(tmp_path, capsys):
    required(JAVA, "zookeeper", "zookeeper")
    more = f"snapCount=400\nforceSync=no\npreAllocSize=64\ndataLogDir={tmp_path / 'log'}"
    original = ZooKeeper(tmp_path, more=more)
    try:
        with connect(original.address[1], timeout=60_000) as client:
            client.do(multi(create("/app"), create("/ballast")))
            client.do(multi(*(create(f"/ballast/{n}", bytes(300)) for n in range(2000))))
            client.do(create("/container", flags=4, op=Op.CREATE_CONTAINER))
            op, body = create("/ttl", flags=5, op=Op.CREATE_TTL)
            client.do((op, body + pack_long(10**9)))
        writers = [
            threading.Thread(target=write_randomly, args=(original.address[1], seed))
            for seed in range(3)
        ]
        for writer in writers:
            writer.start()
        for writer in writers:
            writer.join()
        with connect(original.address[1], timeout=60_000) as client:
            expected = dump(client)
        wait_for(lambda: len(find_files([tmp_path / "data"], "snapshot")) > 3)
    finally:
        original.kill()

    assert run_import(tmp_path, tmp_path / "data", f"--log-dir={tmp_path / 'log'}") == 0
    assert "matches ZooKeeper's" in capsys.readouterr().out
    with shoal.zookeeper.server(dataDir=tmp_path / "new") as server, Client(server.port) as client:
        found = dump(client)
    assert found.keys() == expected.keys()
    assert [path for path in found if found[path] != expected[path]] == ["/"]  # its czxid is 0

    # Each of the older snapshots leads to the same tree.
    directories = [tmp_path / "data", tmp_path / "log"]
    tree = read_directories(directories).tree
    for _, path in reversed(find_files(directories, "snapshot")[1:]):
        path.unlink()
        assert read_directories(directories).tree.nodes == tree.nodes, path
