"""Streamed snapshots between servers: chunks, flow control, and the lifetime of the files."""

from random import Random
from zlib import crc32

import pytest
from attrs import evolve

from raft import (
    CompactionRefused,
    Config,
    MessageRejected,
    Persist,
    Raft,
    SnapshotChunkRequested,
    SnapshotFile,
    SnapshotInstalled,
    StoredInvalid,
)
from raft.messages import InstallSnapshot
from raft.testing import SimulatedDisk
from raft.wal import SnapshotFiles
from tests.raft.vocabulary import (
    THREE,
    Servers,
    drain,
    founded,
    machine,
    of,
    persist_all,
    remembered,
    sent,
    voters,
)

CONFIG = Config(trailing_entries=0, snapshot_chunk_size=10_000)
STATE = Random(1).randbytes(300_000)


class Streaming(Servers):
    """Servers led by a, of which c has missed an entry. Those named in `streams` stream."""

    def __init__(self, streams=THREE):
        self.directories = {name: SimulatedDisk(Random(1)) for name in THREE}
        self.files = {name: SnapshotFiles(disk) for name, disk in self.directories.items()}
        self.streams = streams
        self.reads_wait = False
        super().__init__(*THREE, config=CONFIG)
        self.elect("a")
        self.isolate("c")

    def start(self, name, stored):
        return super().start(name, evolve(stored, streaming=name in self.streams))

    def take(self, name, output):
        if isinstance(output, SnapshotInstalled):
            self.events[name].append(output)
        elif isinstance(output, SnapshotChunkRequested) and not self.reads_wait:
            self[name].snapshot_chunk_read(output, self.files[name].read_chunk(output), self.now)
        else:
            if isinstance(output, Persist):
                self.files[name].store_chunks([output])
                self.files[name].delete_obsolete([output])
            super().take(name, output)

    def compact(self, state=STATE):
        self["a"].propose(b"x", self.now)
        self.deliver()
        data = self.files["a"].write([state]) if "a" in self.streams else state
        self["a"].compact(self["a"].applied_index, data, self.now)
        self.pump()

    def restored(self):
        return b"".join(self.files["c"].read(self.event("c", SnapshotInstalled).snapshot))

    def count(self, name):
        return len(self.directories[name].names())


@pytest.mark.parametrize("streams", ["ac", "a", "c"])
def test_a_snapshot_arrives_whichever_side_streams(streams):
    servers = Streaming(streams)
    servers.compact()
    servers.heal()

    servers.advance(0.2)

    assert servers.restored() == STATE
    for name in "ac":
        assert (remembered(servers[name]) < len(STATE) / 2) == (name in streams)
    servers.restart("c")
    assert servers.restored() == STATE


def test_the_leader_sends_no_faster_than_the_follower_writes():
    servers = Streaming()
    servers.compact()
    servers.heal()
    servers.slow.add("c")

    servers.advance(3.0)

    assert sum(len(c.data) for persist in servers.waiting["c"] for c in persist.chunks) == 4096


def test_a_file_is_kept_while_it_is_being_sent_and_restored():
    servers = Streaming()
    servers.compact()
    servers.heal()
    servers.slow.add("c")
    servers.advance(0.2)

    servers.compact(b"later")
    assert servers.count("a") == 2
    servers.slow.clear()
    servers.sync("c")
    servers.advance(0.2)
    assert (servers.restored(), servers.count("a")) == (STATE, 1)

    first = servers.event("c", SnapshotInstalled).snapshot
    servers.isolate("c")
    servers.advance(0.2)
    for state in (b"unused", b"latest"):
        servers.advance(0.5)
        servers.compact(state)
    servers.heal()
    servers.advance(0.5)
    assert (servers.restored(), servers.count("c")) == (b"latest", 2)
    servers["c"].snapshot_restored(first.index, servers.now)
    servers.pump()
    assert servers.count("c") == 1


def pending_read():
    servers = Streaming()
    servers.compact()
    servers.heal()
    servers.reads_wait = True
    servers.advance(0.2)
    return servers, servers.event("a", SnapshotChunkRequested)


def test_a_read_that_finishes_after_the_leadership_is_dropped():
    servers, request = pending_read()
    servers.compact(b"later")
    servers["a"].step_down(servers.now)
    servers.pump()

    servers["a"].snapshot_chunk_read(request, servers.files["a"].read_chunk(request), servers.now)

    assert (drain(servers["a"]), servers.count("a")) == ([], 1)


def test_a_short_read_raises():
    servers, request = pending_read()

    with pytest.raises(ValueError, match="missing or truncated"):
        servers["a"].snapshot_chunk_read(request, b"short", servers.now)


def follower(**config):
    stored = evolve(founded(voters(*THREE)), streaming=True)
    return Raft("c", Config(**config), rng=Random(1), now=0.0, stored=stored)


def chunk(data, *, size, checksum=0, offset=0):
    return InstallSnapshot("c", "a", 2, 9, 2, voters(*THREE), 1, size, checksum, offset, data)


def test_the_file_of_a_damaged_snapshot_is_deleted():
    server = follower()
    server.receive(chunk(b"", size=3), 0.0)
    server.receive(chunk(b"abc", size=3), 0.0)

    outputs = persist_all(server)

    [persist] = of(Persist, outputs)
    assert (persist.snapshot, persist.obsolete_files) == (None, (persist.chunks[0].name,))
    assert sent(outputs)[-1].refused


def test_a_leader_that_ignores_flow_control_cannot_fill_the_memory():
    server = follower(uncommitted_size_max=20)
    for offset in range(0, 100, 10):
        server.receive(chunk(bytes(10), size=1000, offset=offset), 0.0)

    assert server.stats.rejected == {"disk behind": 8}


def test_a_peer_cannot_plant_a_file_reference():
    server, reference = machine("c"), SnapshotFile("other", 1, 1).reference()

    server.receive(chunk(reference, size=len(reference), checksum=crc32(reference)), 0.0)

    assert [event.reason for event in of(MessageRejected, drain(server))] == ["damaged snapshot"]


def test_a_streamed_snapshot_cannot_be_mistaken_for_the_state():
    servers = Streaming()
    servers.compact()
    servers.restart("a")

    with pytest.raises(TypeError, match=r"SnapshotFiles\.read"):
        bytes(servers.event("a", SnapshotInstalled).snapshot.data)
    with pytest.raises(StoredInvalid, match="StreamingStorage"):
        Raft("a", CONFIG, rng=Random(1), now=0.0, stored=servers.disks["a"].stored())


def test_misuse_of_files_raises():
    servers = Streaming("a")
    servers.compact()
    servers["a"].propose(b"y", servers.now)
    servers.deliver()
    used = servers["a"].snapshot.file

    with pytest.raises(ValueError, match="StreamingStorage"):
        servers["b"].compact(4, used, servers.now)
    with pytest.raises(ValueError, match="is a reference"):
        servers["a"].compact(4, used.reference(), servers.now)
    with pytest.raises(CompactionRefused, match="earlier snapshot"):
        servers["a"].compact(4, used, servers.now)
    with pytest.raises(ValueError, match="in use"):
        servers["a"].discard_snapshot(used, servers.now)

    servers["a"].discard_snapshot(servers.files["a"].write([b"unused"]), servers.now)
    servers.pump()
    assert servers.count("a") == 1
