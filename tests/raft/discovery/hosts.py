"""Servers that discover each other through a registry, on a simulated network."""

from collections import defaultdict
from random import Random

from raft import Config, Role
from raft.discovery import Announce, Discovery, server_id, server_name
from raft.statemachine import InlineStateMachine
from raft.testing import DiskStopped, SimulatedDisk
from raft.wal import WalStorage

STEP = 0.1


class Journal:
    data = b""

    def apply(self, _index, command):
        self.data += command
        return b""

    def snapshot(self):
        return self.data

    def restore(self, data):
        self.data = bytes(data)


def new_storage(disk=None):
    return WalStorage(disk or SimulatedDisk(Random(1)), log_id=bytes(16))


def new_server(name, storage, rng=None, now=0.0, application=Journal, **options):
    rng, config = rng or Random(1), Config(heartbeat_interval=0.25)
    id_ = server_id(name, storage, rng)
    return InlineStateMachine(
        application(), id_, config, storage=storage, rng=rng, now=now, **options
    )


class Hosts:
    def __init__(self, names="", *, expect=3, seed=0):
        self.rng, self.now = Random(seed), 0.0
        self.disks = defaultdict(lambda: SimulatedDisk(self.rng))
        self.servers, self.discoveries, self.registry, self.left = {}, {}, {}, {}
        self.views = {}  # each server's copy of the registry
        self.staleness = 0.0  # the probability that a step does not refresh an item of a view
        self.cut = set()  # (receiver, sender)
        self.messages, self.problems = [], defaultdict(list)
        self.clusters = set()  # every ID under which a server has run Raft
        for name in names:
            self.start(name, expect)

    def start(self, name, expect=3, **options):
        storage = new_storage(self.disks[name])
        self.servers[name] = new_server(name, storage, self.rng, self.now, **options)
        self.discoveries[name] = Discovery(self.servers[name], expect=expect)
        self.views[name] = {}

    def crash(self, name):
        del self.servers[name]
        self.registry.pop(name, None)
        self.disks[name].crash()

    def empty(self, name):
        self.crash(name)
        del self.disks[name]
        self.start(name)

    def partition(self, side, other):
        self.cut = {pair for a in side for b in other for pair in ((a, b), (b, a))}

    def run(self, seconds):
        for _ in range(round(seconds / STEP)):
            self.now += STEP
            messages, self.messages = self.messages, []
            for to, source, data in messages:
                if to in self.servers and (to, source) not in self.cut:
                    self.servers[to].receive(data, self.now)
            for name in list(self.servers):
                try:
                    self.step(name)
                except DiskStopped:
                    self.crash(name)

    def run_until(self, condition):
        deadline = self.now + 60
        while not condition():
            assert self.now < deadline, self.registry
            self.run(STEP)

    def step(self, name):
        server, view = self.servers[name], self.views[name]
        for other in self.disks:
            if self.rng.random() >= self.staleness:
                is_hidden = (name, other) in self.cut or other in self.left
                view[other] = None if is_hidden else self.registry.get(other)
        discovery = self.discoveries[name]
        for output in discovery.update(view.values(), self.now, left=self.left.values()):
            if isinstance(output, Announce):
                self.registry[name] = output.text
            else:
                self.problems[name].append(output.reason)
        self.clusters |= {server.raft.cluster_id} - {""}
        server.pump(self.now, lambda to, data: self.messages.append((server_name(to), name, data)))

    @property
    def leader(self):
        leaders = (name for name, each in self.servers.items() if each.raft.role is Role.LEADER)
        return next(leaders, None)

    def settle(self, names=None):
        """Run until the current IDs of `names` are exactly the members, and all vote."""
        rafts = [self.servers[name].raft for name in names or self.servers]
        ids = {raft.id for raft in rafts}

        def is_settled(raft):
            members = raft.configuration
            is_stable = raft.leader in ids and not members.is_joint
            return is_stable and set(members.voters) == set(members.members) == ids

        self.run_until(lambda: all(map(is_settled, rafts)))
        return self

    def data(self, name):
        return self.servers[name].applier.application.data
