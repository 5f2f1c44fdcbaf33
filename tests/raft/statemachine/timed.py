"""Applications that use the cluster's time, and hosts whose clocks are days apart."""

import json
from collections import deque
from random import Random

from raft import Config
from raft.statemachine import Applier, InlineStateMachine, ReplicatedStateMachine, Settings, Task
from raft.testing import SimulatedDisk
from raft.wal import StreamingStorage, WalStorage

DAY = 86_400.0


class Leases:
    """The command `name ttl` grants a lease, and `name` only returns the time."""

    time_from_version = 1

    def __init__(self):
        self.deadlines, self.history = {}, []

    def apply(self, index, command, version=None, now=None):
        name, *ttl = command.decode().split()
        if ttl:
            self.deadlines[name] = now + float(ttl[0])
        self.history.append([name, now or 0.0])
        return repr(now).encode()

    def next_deadline(self):
        return min(self.deadlines.values(), default=None)

    def expire(self, index, now):
        name = min(self.deadlines, key=self.deadlines.get)
        assert self.deadlines.pop(name) <= now
        self.history.append([f"-{name}", now])

    def snapshot(self):
        return json.dumps([self.deadlines, self.history]).encode()

    def restore(self, data):
        self.deadlines, self.history = json.loads(data)


class Untimed(Leases):
    time_from_version = None


class Upgraded(Leases):
    supported_versions = (1, 2)
    time_from_version = 2


class Durable(Leases):
    def __init__(self, saved=(b"[{}, []]", None)):
        self.saved = saved
        self.restore(saved[0])

    def load_checkpoint(self):
        return self.saved[1]

    def save_checkpoint(self, checkpoint):
        self.saved = self.snapshot(), checkpoint

    def append_checkpoint(self, increment):
        self.save_checkpoint(self.saved[1] + increment)


class Deferred(ReplicatedStateMachine):
    """Runs its tasks later, as another thread would."""

    def __init__(self, application, *arguments, **options):
        self.applier = Applier(application)
        super().__init__(*arguments, status=self.applier.status(), **options)
        self.tasks, self.is_stalled = deque(), False

    def poll(self):
        while isinstance(output := super().poll(), Task):
            self.tasks.append(output)
        return output

    def next_timeout(self):
        return self.now if self.tasks and not self.is_stalled else super().next_timeout()

    def handle_timeout(self, now):
        while self.tasks and not self.is_stalled:
            task = self.tasks.popleft()
            self.finished(task, self.applier.run(task), now)
        super().handle_timeout(now)


class Hosts:
    """Servers that run only on an input or at their `next_timeout`. Each start resets a clock."""

    def __init__(self, application=Leases, names="abc", *, seed=1, streaming=False, **options):
        self.rng, self.now, self.streaming = Random(seed), 0.0, streaming
        self.options = {
            "initial": list(names),
            "settings": Settings(),
            "config": Config(),
            **options,
        }
        self.servers, self.offsets, self.disks = {}, {}, {}
        self.isolated, self.outcomes, self.network, self.messages = set(), [], deque(), 0
        for name in names:
            self.start(name, application())
        self.elect(names[0])

    def start(self, name, application, **options):
        options = {**self.options, **options}
        disks = self.disks.setdefault(name, [SimulatedDisk(self.rng), SimulatedDisk(self.rng)])
        for disk in disks:
            disk.crash()
        storage = WalStorage(disks[0], log_id=bytes(16))
        options["storage"] = StreamingStorage(storage, disks[1]) if self.streaming else storage
        self.offsets[name] = self.rng.uniform(0, 30 * DAY)
        kind, rng = options.pop("kind", InlineStateMachine), Random(self.rng.random())
        self.servers[name] = kind(application, name, rng=rng, now=self.clock(name), **options)
        self.pump(name)

    def clock(self, name):
        return self.now + self.offsets[name]

    def application(self, name):
        return self.servers[name].applier.application

    def pump(self, name):
        def send(to, data):
            self.messages += 1
            if not self.isolated & {name, to}:
                self.network.append((to, data))

        self.outcomes += self.servers[name].pump(self.clock(name), send)

    def deliver(self):
        while self.network:
            to, data = self.network.popleft()
            if to in self.servers:
                self.servers[to].receive(data, self.clock(to))
                self.pump(to)

    def run(self, seconds):
        for _ in range(round(seconds / 0.05)):
            self.deliver()
            self.now += 0.05
            for name, server in self.servers.items():
                if (due := server.next_timeout()) is not None and due <= self.clock(name):
                    self.pump(name)
        self.deliver()

    def call(self, name, method, *arguments, **options):
        result = getattr(self.servers[name], method)(*arguments, self.clock(name), **options)
        self.pump(name)
        return result

    def elect(self, name):
        self.call(name, "campaign")
        self.run(0.3)
        assert self.servers[name].raft.leader == name

    def request(self, name, method, *arguments, within=11.0):
        context, end = object(), self.now + within
        self.call(name, method, *arguments, context=context)
        self.deliver()
        while not (found := [each for each in self.outcomes if each.context is context]):
            assert self.now < end
            self.run(0.05)
        return found[0]

    def submit(self, name, command):
        return json.loads(self.request(name, "submit", command).result.replace(b"None", b"null"))
