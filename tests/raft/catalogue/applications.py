"""Applications. Their tests have no model, so only a comparison of replicas finds the bugs."""

import copy
import io
import json
import pickle
import sqlite3
import time
import uuid
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from hypothesis import strategies as st

import kvstore
from raft.testing import Cluster
from raft.testing.strategies import calls, play
from tests.raft.catalogue.registry import bug, correct, for_scenarios

KEYS = st.sampled_from([b"1", b"2", b"3"])
USES = calls("submit", KEYS), calls("query", KEYS)


def simulate(kind, scenario):
    play(scenario, Cluster(kind, seed=1))


in_memory = for_scenarios(*USES)(simulate)


@for_scenarios(*USES)
def on_disk(kind, scenario):
    with TemporaryDirectory() as path:
        cluster = Cluster(lambda birth: kind(Path(path, birth.name)), seed=1)
        try:
            play(scenario, cluster)
        finally:
            for name in list(cluster.machines):
                cluster.crash(name)


@correct(in_memory)
class Seats:
    """A command books a seat, or releases it. Equal states can have different snapshots."""

    def __init__(self):
        self.taken, self.sold, self.cache = {}, 0, {}

    def apply(self, index, command):
        self.cache.pop(command, None)
        if self.taken.pop(int(command), None) is None:
            self.taken[int(command)] = {"ticket": self.ticket(index)}
            self.sold += 1

    def ticket(self, index):
        return index

    def query(self, query):
        return self.cache.setdefault(query, int(query) in self.taken)

    def snapshot(self):
        return pickle.dumps((self.taken, self.sold))

    def restore(self, data):
        (self.taken, self.sold), self.cache = pickle.loads(data), {}

    def state_digest(self):
        return repr((self.taken, self.sold)).encode()


@bug("hashicorp/consul#4524")
class SnapshotOmitsField(Seats):
    def snapshot(self):
        return pickle.dumps((self.taken, 0))


@bug("jgroups-extras/jgroups-raft#301")
class RestoreMerges(Seats):
    def restore(self, data):
        old = self.taken
        super().restore(data)
        self.taken |= {seat: old[seat] for seat in old.keys() - self.taken.keys()}


@bug("etcd-io/etcd#13883")
class RestoreKeepsCache(Seats):
    def restore(self, data):
        self.taken, self.sold = pickle.loads(data)


@bug("hashicorp/nomad#13725")
class ReadsTheClock(Seats):
    def ticket(self, index):
        return time.time_ns()


@bug("hashicorp/consul#13525")
class GeneratesAnId(Seats):
    def ticket(self, index):
        return uuid.uuid4().hex


@bug("atomix/atomix#1038")
class RestoreSwallowsError(Seats):
    def restore(self, data):
        with suppress(ValueError):  # from a snapshot without seats
            self.highest = max(pickle.loads(data)[0])
            super().restore(data)


@bug()
class JsonChangesKeys(Seats):
    def snapshot(self):
        return json.dumps((self.taken, self.sold)).encode()

    def restore(self, data):
        (self.taken, self.sold), self.cache = json.loads(data), {}


@bug()
class QueryChangesState(Seats):
    def query(self, query):
        return bool(self.taken.setdefault(int(query), None))


@correct(in_memory)
class Queue:
    """Keeps the last two distinct jobs. It has an index, chunked snapshots and no digest."""

    def __init__(self):
        self.jobs, self.known = [], set()

    def apply(self, index, command):
        if (job := b"job " + command) not in self.known:
            self.jobs = [*self.jobs[-1:], job]
            self.known = set(self.jobs)
        return self.jobs[0]

    def query(self, query):
        return b"job " + query in self.known

    def snapshot_chunks(self):
        return (job + b"\n" for job in self.jobs)

    def restore_chunks(self, chunks):
        self.jobs = b"".join(chunks).splitlines()
        self.known = set(self.jobs)


@bug("hashicorp/nomad#7539")
class IndexNotRebuilt(Queue):
    def restore_chunks(self, chunks):
        self.jobs = b"".join(chunks).splitlines()


@bug("goraft/raft#191")
class TrustsChunkBoundaries(Queue):
    def restore_chunks(self, chunks):
        super().restore_chunks(line + b"\n" for chunk in chunks for line in chunk.splitlines())


@bug("akiradeveloper/sorock#124")
class SnapshotLosesOrder(Queue):
    def snapshot_chunks(self):
        return sorted(super().snapshot_chunks())


@correct(in_memory)
class Carts:
    """Pickles a copy of its carts in chunks, between which commands may run."""

    concurrent_snapshots = True

    def __init__(self):
        self.carts = {user: [] for user in (1, 2, 3)}

    def apply(self, index, command):
        self.carts[int(command)].append(index)

    def query(self, query):
        return len(self.carts[int(query)])

    def view(self):
        return copy.deepcopy(self.carts)

    def snapshot_chunks(self):
        yield from map(pickle.dumps, self.view().items())

    def restore_chunks(self, chunks):
        file = io.BytesIO(b"".join(chunks))
        self.carts = dict(pickle.load(file) for _ in range(3))

    def state_digest(self):
        return repr(sorted(self.carts.items())).encode()


@bug()
class ViewSharesLists(Carts):
    def view(self):
        return dict(self.carts)


@correct(in_memory)
class Prices:
    """Version 1 counts euros, and its snapshot has an obsolete field. Version 2 counts cents."""

    supported_versions = (1, 2)
    total = 0

    def apply(self, index, command, version):
        self.total += int(command) * (1 if version == 1 else 100)

    def upgrade(self, version):
        self.total *= 100

    def query(self, query):
        return self.total

    def snapshot(self, version):
        return b"%s%d" % (b"EUR " if version == 1 else b"", self.total)

    def restore(self, data, version):
        self.total = int(data[4:] if version == 1 else data)

    def state_digest(self):
        return b"%d" % self.total


@bug("hashicorp/nomad#24412")
class StopsAtObsoleteField(Prices):
    def restore(self, data, version):
        if not data.startswith(b"EUR"):
            super().restore(data, version)


@bug()
class RestoreMigratesEarly(Prices):
    def restore(self, data, version):
        super().restore(data, version)
        if version == 1:
            self.upgrade(2)


@correct(in_memory)
class Leases:
    """Each command renews a lease in the cluster's time."""

    time_from_version = 1

    def __init__(self):
        self.ends, self.first = {}, None

    def apply(self, index, command, *, now):
        self.update(self.ends | {command.decode(): now + 10.0})

    def update(self, ends):
        self.ends, self.first = ends, min(ends.values(), default=None)

    def next_deadline(self):
        return self.first

    def expire(self, index, now):
        self.update({key: end for key, end in self.ends.items() if end > now})

    def query(self, query):
        return query.decode() in self.ends

    def snapshot(self):
        return json.dumps(self.ends).encode()

    def restore(self, data):
        self.update(json.loads(data))

    state_digest = snapshot


@bug()
class TimerNotRestored(Leases):
    def restore(self, data):
        self.ends = json.loads(data)


@bug()
class TimerNeverCleared(Leases):
    def expire(self, index, now):
        self.ends = {key: end for key, end in self.ends.items() if end > now}


@correct(on_disk)
class Bank:
    """Stores a balance in SQLite, with incremental checkpoints."""

    def __init__(self, path):
        self.db = sqlite3.connect(path, timeout=0)
        self.db.executescript(
            "pragma synchronous = off; pragma journal_mode = memory;"
            "create table if not exists deposits (amount);"
            "create table if not exists checkpoints (data)"
        )

    def apply(self, index, command):
        self.db.execute("insert into deposits values (?)", [int(command)])

    def query(self, query):
        return self.db.execute("select total(amount) from deposits").fetchone()[0]

    def snapshot(self):
        return b"%d" % self.query(b"")

    state_digest = snapshot

    def restore(self, data):
        self.db.execute("delete from deposits")
        Bank.apply(self, 0, data)

    def save_checkpoint(self, checkpoint):
        self.db.execute("delete from checkpoints")
        Bank.append_checkpoint(self, checkpoint)

    def append_checkpoint(self, increment):
        self.db.execute("insert into checkpoints values (?)", [increment])
        self.db.commit()

    def load_checkpoint(self):
        rows = self.db.execute("select data from checkpoints order by rowid")
        return b"".join(data for (data,) in rows) or None

    def close(self):
        self.db.close()


@bug("etcd-io/etcd#13844")
class CommitsWithoutCheckpoint(Bank):
    def apply(self, index, command):
        super().apply(index, command)
        self.db.commit()


@bug("etcd-io/etcd#13514")
class CheckpointLags(Bank):
    def append_checkpoint(self, increment):
        self.db.commit()
        self.db.execute("insert into checkpoints values (?)", [increment])


@bug("openstack-experimental/keystone#1331")
class RestoreKeepsRows(Bank):
    def restore(self, data):
        self.apply(0, data)


_NAMES = KEYS.map(bytes.decode)
_WRITES = st.one_of(
    st.builds(kvstore.Put, _NAMES, KEYS),
    st.builds(kvstore.Put, _NAMES, KEYS, ttl=st.just(kvstore.seconds(3))),
    st.builds(kvstore.Delete, _NAMES),
)
correct(
    for_scenarios(
        calls("submit", _WRITES.map(kvstore.encode_command)),
        calls("query", st.builds(kvstore.Get, _NAMES).map(kvstore.encode_command)),
    )(simulate)
)(kvstore.Replica)
