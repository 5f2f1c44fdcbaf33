"""Every callback raises at random, and the loop continues or restarts as the error says."""

import pickle
from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from raft import Config, ProposalDropped
from raft.discovery import Announce, Discovery, server_id, server_name
from raft.groups import GroupOutput, Groups
from raft.statemachine import (
    Applier,
    InlineStateMachine,
    MemoryStorage,
    ReplicatedStateMachine,
    RequestCompleted,
    ServerFailed,
    Settings,
    Task,
)
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, WalStorage

NAMES = ["a", "b", "c"]
CONFIG = Config(trailing_entries=2)
SETTINGS = Settings(snapshot_entries=10, digest_interval=1.0)
#: The probability that a callback raises before its work, and again after it.
RATES = {
    "send": 0.03,
    "handle": 0.03,
    "write": 0.002,
    "apply": 0.004,
    "query": 0.05,
    "snapshot": 0.02,
    "snapshot_due": 0.004,
    "restore": 0.05,
    "state_digest": 0.02,
    "next_deadline": 0.002,
    "expire": 0.02,
    "upgrade": 0.3,
    "save_checkpoint": 0.01,
    "save_discovery": 0.3,
}


class InjectedError(Exception):
    pass


class Interrupt(KeyboardInterrupt):
    pass


class Application:
    supported_versions = (1, 2)
    time_from_version = 1

    def __init__(self):
        self.commands = []
        self.deadline = 1.0

    def apply(self, index, command, version, *, now):
        self.commands.append(command)
        return command

    def query(self, query):
        return None

    def snapshot(self):
        return b" ".join([b"%r" % self.deadline, *self.commands])

    def restore(self, data):
        deadline, *self.commands = data.split()
        self.deadline = float(deadline)

    state_digest = snapshot

    def next_deadline(self):
        return self.deadline

    def expire(self, index, now):
        self.deadline = now + 1

    def upgrade(self, version):
        pass


class DurableApplication(Application):
    def __init__(self, database):
        super().__init__()
        self.database = database
        if database:
            self.commands, self.deadline = pickle.loads(database["state"])

    def load_checkpoint(self):
        return self.database.get("checkpoint")

    def save_checkpoint(self, checkpoint):
        state = pickle.dumps((self.commands, self.deadline))
        self.database.update(checkpoint=checkpoint, state=state)


class Host:
    """One server on a write-ahead log. The application of "c" stores its own state."""

    groups = ("g",)

    def __init__(self, run, name):
        self.run = run
        self.name = name
        self.disk = SimulatedDisk(run.rng)
        self.databases = {group: {} for group in self.groups}
        self.appliers = {}
        self.start()

    def open(self):
        self.disk.crash()
        return WalStorage(self.disk, log_id=bytes(16))

    def start(self):
        self.storage = self.run.break_methods(self.open())
        self.server = self.make("g", self.name, storage=self.storage, initial=NAMES)

    def make(self, group, name, **options):
        run, database = self.run, self.databases[group]
        application = DurableApplication(database) if self.name == "c" else Application()
        run.break_methods(application)
        options["snapshot_due"] = run.broken("snapshot_due", SETTINGS.is_snapshot_due)
        options |= {"rng": run.rng, "now": run.now, "settings": SETTINGS}
        if run.is_inline:
            machine = InlineStateMachine(application, name, CONFIG, **options)
            self.appliers[group] = machine.applier
            return machine
        applier = self.appliers[group] = Applier(application)
        return ReplicatedStateMachine(name, CONFIG, status=applier.status(), **options)

    def machine(self, group):
        return self.server

    def stored(self, group):
        return self.storage.load()

    def handle(self, output, group="g"):
        if isinstance(output, Task):
            result = self.run.broken("handle", self.appliers[group].run)(output)
            self.machine(group).finished(output, result, self.run.now)

    def pump(self):
        run = self.run
        send, handle = run.broken("send", run.send), run.broken("handle", self.handle)
        return self.server.pump(run.now, send, handle=handle)


class DiscoveredHost(Host):
    storage = None

    def start(self):
        if self.storage is None:
            self.storage = MemoryStorage()
            self.id = server_id(self.name, self.storage, self.run.rng)
            self.run.break_methods(self.storage)
        self.server = self.make("g", self.id, storage=self.storage)
        self.discovery = Discovery(self.server, expect=3)

    def pump(self):
        for output in self.discovery.update(list(self.run.registry.values()), self.run.now):
            if isinstance(output, Announce):
                self.run.registry[self.name] = output.text
        return super().pump()


class GroupHost(Host):
    groups = ("g", "h")

    def start(self):
        self.storage = self.run.break_methods(GroupStorage(self.open()))
        self.server = Groups(
            host=self.name,
            storage=self.storage,
            make=lambda group, name, stored, _: self.make(group, name, stored=stored),
            now=self.run.now,
            idle_timeout=None,
        )
        for group in self.groups:
            self.server.create(group, NAMES, self.run.now)

    def machine(self, group):
        return self.server[group] if group in self.server else None  # noqa: SIM401

    def stored(self, group):
        return self.storage.stored(group)

    def handle(self, output):
        if isinstance(output, GroupOutput):
            super().handle(output.output, output.group)

    def pump(self):
        if self.server.failed:  # as `ReplicaFailed` says
            self.start()
        return super().pump()


class Run:
    def __init__(self, seed, host, *, is_inline):
        self.rng = Random(seed)
        self.now = 0.0
        self.is_inline = is_inline
        self.has_faults = True
        self.raised = Counter()
        self.registry = {}
        self.network = []
        self.acknowledged = []
        self.pending = {}  # the server object of each command without an outcome
        self.hosts = {name: host(self, name) for name in NAMES}

    def fault(self, name):
        if self.has_faults and self.rng.random() < RATES[name]:
            self.raised[name] += 1
            raise (Interrupt if self.rng.random() < 0.01 else InjectedError)(name)

    def broken(self, name, function):
        def call(*arguments, **options):
            self.fault(name)
            result = function(*arguments, **options)
            self.fault(name)
            return result

        call.__wrapped__ = function
        return call

    def break_methods(self, target):
        for name in RATES:
            if hasattr(target, name):
                setattr(target, name, self.broken(name, getattr(target, name)))
        return target

    def send(self, to, data):
        self.network.append((server_name(to), data))

    def submit(self, host, group):
        command = f"<{self.now:.2f}{host.name}{group}>".encode()
        if (machine := host.machine(group)) is not None:
            with suppress(ProposalDropped):
                machine.submit(command, self.now, context=(group, command))
                self.pending[group, command] = host.server
            machine.query(b"", self.now)

    def pump(self, host):
        try:
            return host.pump()
        except ServerFailed as error:
            failure = error
        except (InjectedError, Interrupt):
            return []
        assert isinstance(failure.error, InjectedError | Interrupt)
        assert type(failure.error) is Interrupt or str(failure.error) not in ("send", "handle")
        host.start()
        return failure.outcomes

    def advance(self, steps):
        for _ in range(steps):
            self.now += 0.05
            network, self.network = self.network, []
            for to, data in network:
                self.hosts[to].server.receive(data, self.now)
            for host in self.hosts.values():
                for outcome in self.pump(host):
                    if outcome.context is not None:
                        del self.pending[outcome.context]
                        if isinstance(outcome, RequestCompleted):
                            assert outcome.result == outcome.context[1]
                            self.check_disks(*outcome.context)
                            self.acknowledged.append(outcome.context)

    def play(self):
        hosts = list(self.hosts.values())
        for _ in range(80):
            host = self.rng.choice(hosts)
            self.submit(host, self.rng.choice(host.groups))
            self.advance(4)
        self.has_faults = False
        self.advance(120)
        before = len(self.acknowledged)
        for host in hosts:
            self.submit(host, "g")
        self.advance(30)
        assert len(self.acknowledged) >= before + 3
        assert not any(host.server in self.pending.values() for host in hosts)
        for group in hosts[0].groups:
            first, *others = (host.appliers[group].application.commands for host in hosts)
            assert others == [first, first]
            assert all(
                first.count(command) == 1 for at, command in self.acknowledged if at == group
            )

    def check_disks(self, group, command):
        copies = 0
        for host in self.hosts.values():
            stored = host.stored(group)
            snapshot = b"" if stored.snapshot is None else bytes(stored.snapshot.data)
            copies += any(command in data for data in (snapshot, *stored.entries.payloads))
        assert copies >= 2, command


@pytest.mark.simulation
@pytest.mark.parametrize("is_inline", [True, False], ids=["inline", "tasks"])
@pytest.mark.parametrize("host", [Host, DiscoveredHost, GroupHost])
def test_every_acknowledged_write_is_on_a_majority_of_disks(host, is_inline, seed):
    Run(seed, host, is_inline=is_inline).play()


@pytest.mark.simulation
@pytest.mark.smoke
def test_the_runs_raise_from_every_callback():
    unused = set(RATES)
    for seed in range(60):
        print("seed", seed)
        run = Run(seed, (Host, DiscoveredHost, GroupHost)[seed % 3], is_inline=seed % 2 == 0)
        run.play()
        unused -= run.raised.keys()
        if seed >= 5 and not unused:
            break
    assert not unused
