"""A cluster is recovered from a lost majority, and the lost servers then come back.

The survivor's simulated directory is copied to a real one, so that the real recovery runs on it.
"""

import asyncio
import random
import re
from contextlib import closing, suppress
from itertools import count
from unittest.mock import patch

import pytest
from attrs import evolve, frozen

import shoal
from raft import Persist
from shoal.coordination.backends.lease import RENEWALS, LeasePool
from shoal.disk.log_directory import LogDirectory
from shoal.runtime.node import recovery
from shoal.runtime.node.admin.backup_file import FORMAT, Header
from shoal.runtime.node.cluster import affinity, machine
from shoal.runtime.node.objects.replica import ObjectReplica
from shoal.runtime.node.revisions import MARGIN
from shoal.runtime.node.server.bootstrap_file import BootstrapFile
from shoal.runtime.node.server.store_directory import open_store
from shoal.runtime.node.state.replica import Replica
from shoal.testing.runner.decorator import Failed, play
from shoal.testing.sim.fault_plan import KINDS
from shoal.testing.sim.host import Directory
from shoal.testing.sim.process import outside
from tests.support.waiting import until

pytestmark = pytest.mark.simulation

SERVERS, CLIENTS, SPARE = ("n1", "n2", "n3"), ("n4", "n5", "n6"), "n7"

#: Longer than the outage, so that only the recovery can end the hold.
TTL = 60.0


@frozen
class Write:
    """An acknowledged write."""

    key: str
    revision: int
    must_be_recovered: bool

    @property
    def is_recovered(self):
        return self.revision > MARGIN


def persist(stored):
    return Persist(1, stored.hard_state, stored.entries, stored.snapshot)


class Disaster:
    def __init__(self, seed, path):
        self.rng, self.path = random.Random(seed), path
        self.survivor = self.rng.choice(SERVERS)
        self.lost = [name for name in SERVERS if name != self.survivor]
        self.is_node = dict(zip(CLIENTS, (True, False, self.rng.random() < 0.5), strict=True))
        self.knows_all = {name: self.rng.random() < 0.4 for name in CLIENTS}
        self.holder = self.rng.choice(CLIENTS)
        self.writes, self.latest, self.numbers = [], {}, count()
        self.hold = self.kept = None
        self.is_running = False  # whether the recovered server has started

    # --- the programs

    def open(self, name):
        at = {each: f"{host.address}:7946" for each, host in self.world.hosts.items()}
        if name in SERVERS:
            others = [at[each] for each in SERVERS if each != name]
            return shoal.Node(name, bind=at[name], join=others, directory="data", expect=3)
        if name == SPARE:
            return shoal.Node(name, bind=at[name], join=[at[self.survivor]], directory="data")
        known = self.rng.sample(SERVERS, 3) if self.knows_all[name] else [self.survivor]
        addresses = [at[each] for each in known]
        if self.is_node[name]:
            return shoal.Node(name, bind=at[name], join=addresses)
        return shoal.connect(f"shoal://{','.join(addresses)}")

    async def main(self, name):
        if name == SPARE and not self.is_running:
            return
        # A lost server, and a client from before the recovery, may still use the lost cluster.
        has_moved = self.is_running and name not in self.lost
        self.latest[name] = None
        async with self.open(name) as store:
            if name == self.holder and self.hold is None:
                await (lock := store.lock("held", ttl=TTL)).acquire()
                self.hold = lock
            while True:
                with suppress(TimeoutError):
                    write = await self.write(store, has_moved)
                    has_moved |= write.is_recovered
                    self.latest[name] = write
                await asyncio.sleep(random.uniform(0, 3 if name in SERVERS else 1.5))

    async def write(self, store, has_moved):
        key = f"key/{next(self.numbers)}"
        entry = await store.put(key, b"")
        assert entry.key == key, "a client received another's result"
        self.writes.append(write := Write(key, entry.mod_revision, has_moved))
        return write

    # --- the operator

    def fault(self, kind, name, seconds):
        KINDS[kind].inject(self.world, self.world.hosts[name], seconds, self.start)

    def recover(self, backup):
        """Replace the survivor's directory by a recovered one, or by a restored `backup`."""
        host = self.world.hosts[self.survivor]
        (key, old), now = next(iter(host.directories.items())), host.time_ns()
        log_id = bytes.fromhex(old.memory.id.rpartition(".")[2]).ljust(16, b"\0")
        with (
            outside(),
            patch("time.time_ns", lambda: now),
            patch("os.fsync"),
            patch("os.fdatasync"),
        ):
            if backup is None:
                with patch("os.urandom", lambda _: log_id):
                    log = LogDirectory(self.path / "store")
                with closing(log):
                    BootstrapFile(log.files, host.name, log.log_id).write(old.memory)
                    log.write([persist(old.disk.stored())])
            with patch("os.urandom", self.rng.randbytes):
                if backup is None:
                    recovery.recover(self.path)
                else:
                    recovery.restore(self.path, host.name, *backup)
                log, bootstrap = open_store(self.path / "store", host.name, ObjectReplica)
            with closing(log):
                stored = log.stored
                snapshot = evolve(stored.snapshot, data=bytes(stored.snapshot.data))
        new = host.directories[key] = Directory(bootstrap.memory.id)
        new.write(bootstrap.memory)
        new.write([persist(evolve(stored, snapshot=snapshot))])

    def back_up(self, replica):
        server, data = self.world.network.machines[self.survivor], bytearray(replica.snapshot())
        place = {"index": replica.index, "term": server.store.raft.term, "size": len(data)}
        return Header(format=FORMAT, cluster=server.cluster, release="", created="", **place), data

    async def wait(self, condition, problem):
        try:
            await until(condition, 0.25, timeout=120)
        except TimeoutError:
            raise AssertionError(problem) from None

    async def wait_for_recovered_writes(self, names):
        self.latest.update(dict.fromkeys(names))
        for name in names:
            await self.wait(
                lambda name=name: self.latest[name] and self.latest[name].is_recovered,
                f"{name} does not use the recovered cluster",
            )

    async def run(self, cluster):
        rng, self.world, self.start = self.rng, cluster._world, cluster._supervisor.start
        await cluster.run(self.main, virtual_minutes=0)
        await self.wait(lambda: self.hold and len(self.writes) > 12, "the cluster does not start")

        # The operator gives up the writes after the backup, or those that the survivor lacks.
        replica = self.world.network.machines[self.survivor].store.replica
        token = self.hold.fencing  # the revision at which the holder joined the wait queue
        await self.wait(lambda: replica.store.revision >= token, "the survivor lacks the lock")
        self.kept = replica.store.revision
        backup = self.back_up(replica) if rng.random() < 0.4 else None
        outage = rng.uniform(0, 3)
        if rng.random() < 0.5:
            self.fault("cut", self.survivor, outage)
        await asyncio.sleep(outage)
        self.kept = self.kept if backup else replica.store.revision
        for name in SERVERS:
            self.fault("power", name, 1e6)
        await asyncio.sleep(rng.choice((0.1, 2, 10)))
        self.recover(backup)
        self.is_running = True
        self.start(self.world.hosts[self.survivor])

        await asyncio.sleep(rng.choice((0, 0.5, 5)))
        for name in self.lost:
            self.start(self.world.hosts[name])
        await self.wait(lambda: any(self.latest[name] for name in self.lost), "no lost cluster")
        for name in CLIENTS:
            if name != self.holder and rng.random() < 0.7:
                self.fault("process", name, rng.uniform(0.1, 2))
        if has_spare := rng.random() < 0.3:
            self.fault("process", SPARE, 0.1)
        await asyncio.sleep(2)
        await self.wait_for_recovered_writes([*CLIENTS, self.survivor, *[SPARE] * has_spare])

        # While the recovered server is away, the lost cluster is the only one that responds.
        self.fault(
            rng.choice(("process", "cut", "pause")), self.survivor, away := rng.uniform(2, 8)
        )
        await asyncio.sleep(away)
        await self.wait_for_recovered_writes([*CLIENTS, self.survivor])
        self.verify()
        # The holder has moved, so its next renewal fails at the latest.
        with suppress(TimeoutError):
            await until(lambda: not self.hold.is_held, 0.25, timeout=TTL / RENEWALS + 1)
        assert not self.hold.is_held, "a hold survived the recovery"

    def verify(self):
        machines = self.world.network.machines
        recovered = machines[self.survivor]
        leader = recovered.servers[recovered.store.raft.leader or recovered.store.raft.id]
        store = machines[leader.name].store.replica.store
        for write in self.writes:
            if write.must_be_recovered or write.is_recovered or write.revision <= self.kept:
                assert store.get(write.key), f"an acknowledged write is lost: {write}"
        revisions = [write.revision for write in self.writes if write.is_recovered]
        assert len(set(revisions)) == len(revisions), "a revision was issued twice"


def run(seed, path):
    disaster = Disaster(seed, path)
    # A client of 0.4.0 keeps its holds when it moves, so the servers alone must end them too.
    revoke = LeasePool.revoke if seed % 2 else lambda _: None
    with patch.object(LeasePool, "revoke", revoke):
        play(disaster.run, seed, [*SERVERS, *CLIENTS, SPARE], planned=[])


def test_no_write_is_lost_when_the_lost_servers_return(seed, tmp_path):
    run(seed, tmp_path)


def use_every_server(monkeypatch):
    monkeypatch.setattr(affinity.Affinity, "observe", lambda *_: None)


def choose_again_and_again(monkeypatch):
    monkeypatch.setattr(affinity.Affinity, "settle", lambda _: None)


def let_servers_use_any_cluster(monkeypatch):
    monkeypatch.setattr(machine.NodeMachine, "used_cluster", "")


def keep_holds(monkeypatch):
    monkeypatch.setattr(Replica, "revokes_sessions", False)


def run_several(path):
    for seed in range(20):
        print("seed", seed)
        run(seed, path / str(seed))


@pytest.mark.parametrize(
    ("plant", "symptom"),
    [
        (use_every_server, "write is lost|does not use"),
        (choose_again_and_again, "write is lost"),
        (let_servers_use_any_cluster, "write is lost|does not use"),
        (keep_holds, "hold survived"),
    ],
)
def test_a_planted_bug_is_found(monkeypatch, tmp_path, plant, symptom):
    plant(monkeypatch)
    with pytest.raises(Failed) as failed:
        run_several(tmp_path)

    assert re.search(symptom, str(failed.value.__cause__))
