"""Three hosts that each run a replica of many groups, on simulated disks and in virtual time."""

from collections import Counter, deque
from random import Random

from raft import Config, Configuration, EntriesCommitted, Raft, Role
from raft.codec import decode_batch
from raft.groups import GroupOutput, Groups, PersistGroups, SendFrame
from raft.testing import SimulatedDisk
from raft.wal import GroupStorage, WalStorage

HOSTS = ("a", "b", "c")
CONFIG = Config(quiescence=True)


def plain(host, stored, rng, now):
    server = Raft(host, CONFIG, rng=rng, now=now, stored=stored)
    if not server.term:
        server.bootstrap(Configuration(voters=HOSTS), now)
    return server


class Hosts:
    """Three hosts. `counts` counts frames, messages and syncs; `outputs` has other outputs."""

    def __init__(self, count, make=plain, **options):
        self.names = [f"group {number}" for number in range(count)]
        self.make, self.options = make, options
        self.now = 0.0
        self.rng = Random(1)
        self.disks = {host: SimulatedDisk(Random(1)) for host in HOSTS}
        self.groups, self.storages, self.outputs = {}, {}, {}
        self.counts = Counter()
        self.largest_frame = 0
        self.network = deque()
        for host in HOSTS:
            self.start(host)

    def start(self, host):
        storage = self.storages[host] = GroupStorage(WalStorage(self.disks[host], log_id=bytes(16)))
        groups = self.groups[host] = Groups(**self.options)
        self.outputs[host] = []
        for name in self.names:
            groups.add(name, self.make(host, storage.stored(name), self.rng, self.now), self.now)

    def kill(self, host):
        del self.groups[host]
        self.disks[host].crash()

    def pump(self, host):
        groups = self.groups[host]
        while (output := groups.poll()) is not None:
            if isinstance(output, SendFrame):
                self.counts.update(frames=1, messages=len(decode_batch(output.data)))
                self.largest_frame = max(self.largest_frame, len(output.data))
                self.network.append(output)
            elif isinstance(output, PersistGroups):
                self.counts.update(syncs=1)
                groups.persisted(self.storages[host].write([output]), self.now)
            else:
                self.outputs[host].append(output)

    def run(self, seconds):
        """Advance time by `seconds`, and return the counts for that interval."""
        self.counts = Counter()
        end = self.now + seconds
        while True:
            for host in self.groups:
                self.pump(host)
            if self.network:
                while self.network:
                    frame = self.network.popleft()
                    if frame.to in self.groups:
                        self.groups[frame.to].receive(frame.data, self.now)
                continue
            times = [groups.next_timeout() for groups in self.groups.values()]
            due = min((time for time in times if time is not None), default=end + 1)
            if due > end:
                self.now = end
                return self.counts
            self.now = max(self.now, due)
            for groups in self.groups.values():
                groups.handle_timeout(self.now)

    def leader(self, name):
        [found] = [each[name] for each in self.groups.values() if each[name].role is Role.LEADER]
        return found

    def applied(self, host):
        return sorted(
            (each.group, payload)
            for each in self.outputs[host]
            if isinstance(each, GroupOutput) and isinstance(each.output, EntriesCommitted)
            for _, payload in each.output.commands()
        )
