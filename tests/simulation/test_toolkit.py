"""`examples/drivers/toolkit.py` with clocks days apart, crashes, partitions and lost disks."""

from random import Random

import pytest
import toolkit
from attrs import evolve

import kvstore as kv
from kvstore.testing import UNKNOWN, Operation, Read, Registers, Write, check
from memberlist.testing import Cluster, steps
from raft.statemachine import Settings
from raft.testing import SimulatedDisk
from raft.wal import WalStorage

pytestmark = pytest.mark.simulation

DAY = 86_400.0
TTL = 3.0


@pytest.fixture(autouse=True)
def _short_logs(monkeypatch):
    monkeypatch.setattr(toolkit, "RAFT_CONFIG", evolve(toolkit.RAFT_CONFIG, trailing_entries=0))


def make(birth):
    storage = WalStorage(birth.disk, log_id=birth.rng.randbytes(16), trailing=0)
    settings = Settings(snapshot_entries=8)
    return toolkit.Agent(birth.name, storage, rng=birth.rng, now=birth.now, settings=settings)


class Service(Cluster):
    def __init__(self, seed):
        super().__init__(
            make,
            seed=seed,
            by_name=True,
            disk=SimulatedDisk,
            view=lambda agent: agent.gossip.membership,
        )
        self.random = Random(f"faults {seed}")
        self.cluster_ids = set()
        self.opened = {}  # session -> a store index at which it existed
        self.ended = {}  # session -> when a replica first lacked it
        self.sessions = []
        count = self.random.choice((3, 3, 4, 5))
        self.start(count, clocks=[self.any_clock() for _ in range(count)])
        self.clients = steps.Run(self, pace=0.0)

    def any_clock(self):
        return self.random.uniform(0, 100 * DAY)

    def stepped(self, name, agent):
        super().stepped(name, agent)
        if agent.server.raft.configuration.voters:
            self.cluster_ids.add(agent.server.raft.cluster_id)
        assert len(self.cluster_ids) <= 1, "two clusters"
        store = agent.replica.store
        for session in self.sessions:
            if session in self.ended:
                continue
            if store.session(session) is not None:
                self.opened.setdefault(session, store.applied_index)
            elif store.applied_index > self.opened.get(session, store.applied_index):
                self.ended[session] = self.now

    def is_whole(self):
        """Whether every server knows that exactly the running servers are the voters."""
        rafts = [agent.server.raft for agent in self.machines.values()]
        ids = {raft.id for raft in rafts}
        return all(
            raft.leader
            and set(raft.configuration.all_voters) == ids
            and raft.commit_index == raft.last_index
            for raft in rafts
        )

    def recover(self):
        for name in self.names:
            if name not in self.machines:
                self.clients.take(steps.Restart(name))
        self.clients.take(steps.Recover(0.0))
        assert self.run_until(self.is_whole, 90.0), "the cluster did not recover"

    def ask(self, command, name=None):
        method = "read" if isinstance(command, kv.Get) else "write"
        self.clients.take(steps.Call(name or self.random.choice(self.names), method, (command,)))
        return self.clients.asked[-1]

    def open_session(self):
        self.sessions.append(f"s{len(self.sessions)}")
        return self.ask(kv.SessionOpen(self.sessions[-1], ttl=kv.seconds(TTL)))

    def use(self):
        key, chance = self.random.choice("ab"), self.random.random()
        if chance < 0.15 or not self.sessions:
            self.open_session()
        elif chance < 0.3:
            self.ask(kv.SessionRenew((self.random.choice(self.sessions[-3:]),)))
        else:
            self.ask(kv.Get(key) if chance < 0.65 else kv.Put(key, b"%d" % len(self.clients.asked)))

    def any_fault(self):
        rng = self.random
        name, other = rng.sample(self.names, 2)
        leaders = [n for n, a in self.machines.items() if a.server.raft.leader == a.server.raft.id]
        name = rng.choice([name, *leaders])
        down = [each for each in self.names if each not in self.machines or self.is_paused(each)]
        if down and rng.random() < 0.6:
            return [
                steps.Resume(each) if self.is_paused(each) else steps.Reboot(each, self.any_clock())
                for each in down
            ]
        if rng.random() < 0.04:
            return [steps.CrashAll()]
        faults = [
            *(steps.Crash(name), steps.Pause(name), steps.Reboot(name, self.any_clock())),
            *(steps.Isolate(name), steps.Partition((name, other)), steps.Cut(name, other)),
            *(steps.CrashOnWrite(name, rng.randint(1, 8)), steps.Join(name, other)),
            steps.Conditions(*(rng.choice((0.0, 0.15)) for _ in range(3))),
            *[steps.Heal()] * 3,
        ]
        return [rng.choice(faults)]

    def suffer(self, count):
        for _ in range(count):
            for step in self.any_fault():
                self.clients.take(step)
            for _ in range(self.random.randrange(8)):
                self.use()
                self.run(self.random.choice((0.0, 0.002, 0.1, 1.0)))

    def play(self):
        for name in self.names:  # The servers may meet in separate groups at first.
            self.join(name, self.random.choice([each for each in self.names if each != name]))
        self.suffer(6)
        for _ in range(2):
            self.recover()
            self.suffer(4)
            self.clients.take(steps.LoseDisk(self.random.choice(self.names)))
            self.suffer(4)
        self.recover()
        self.run(3.0)  # for a stable leader
        last = [self.ask(kv.Get(key), name) for key in "ab" for name in self.names]
        last.append(self.open_session())
        self.clients.take(steps.Wait(TTL + 1.0))
        assert all(each.returned for each in last)
        assert self.sessions[-1] in self.ended, "a session ended late"
        assert self.run_until(lambda: self.opened.keys() == self.ended.keys(), TTL)
        assert self.run_until(self.is_whole, 1.0)
        assert len({agent.replica.state_digest() for agent in self.machines.values()}) == 1
        self.check_history()

    def check_history(self):
        history = []
        for asked in self.clients.asked:
            name, times, answer = asked.call.name, (asked.called, asked.returned), asked.answer
            match asked.call.args[0]:
                case kv.Put(key, value):
                    history.append(Operation(name, Write(value, key), *times))
                case kv.Get(key):
                    value = UNKNOWN if answer is None else answer.entry and answer.entry.value
                    history.append(Operation(name, Read(key), *times, value))
                case kv.SessionOpen(session) | kv.SessionRenew((session,)):
                    if answer is not None and not getattr(answer, "missing", ()):
                        assert self.ended[session] >= asked.called + TTL, "a session ended early"
        assert (report := check(Registers(), history)), str(report)


@pytest.mark.smoke
def test_one_linearizable_cluster_ends_its_sessions_on_time(seed):
    Service(seed).play()


@pytest.mark.parametrize(("rate", "problem"), [(1.1, "ended early"), (0.7, "ended late")])
def test_a_wrong_session_time_is_found(rate, problem):
    service = Service(0)
    service.any_fault = list
    for name in service.names:
        service.set_clock(name, rate)

    with pytest.raises(AssertionError, match=problem):
        service.play()


def test_servers_that_leave_are_removed_down_to_the_last(seed):
    service = Service(seed)
    for name in service.names[1:]:
        service.join(name, service.names[0])
    service.recover()
    for name in service.random.sample(service.names, len(service.names) - 1):
        service.clients.take(steps.Call(name, "leave", ()))
        assert service.run_until(lambda name=name: service.machines[name].gossip.is_over, 10.0)
        service.clients.take(steps.Crash(name))
        assert service.run_until(service.is_whole, 5.0)
