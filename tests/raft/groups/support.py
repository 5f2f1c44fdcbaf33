"""Shortcuts for tests of replicas' life cycles."""

from random import Random

from raft import Config
from raft.groups import Groups, PersistGroups, ReplicaCreated, ReplicaRemoved
from raft.groups.notices import encode_notices
from raft.statemachine import InlineStateMachine
from raft.testing import GroupCluster, SimulatedDisk
from raft.testing.group_cluster import Ledger
from raft.wal import GroupStorage, WalStorage

CONFIG = Config(quiescence=True)


class Hosts(GroupCluster):
    """Five hosts, with shortcuts for the group "g"."""

    def __init__(self, first_hosts="abc", **options):
        super().__init__(1, **options)
        if first_hosts:
            self.do(first_hosts[0], "create", list(first_hosts))
            self.do(first_hosts[0], "submit", b"first")
            self.run(3.0)

    def ask(self, host, method, *arguments, **options):
        return self.wait(self.request(host, method, "g", *arguments, **options)).outcome

    def do(self, host, method, *arguments, **options):
        call = self.wait(self.request(host, method, "g", *arguments, **options))
        assert call.succeeded, call.outcome
        return call.outcome.result

    def raft(self, host):
        return self.replicas("g")[host].raft

    def backup(self, host):
        return self.replicas("g")[host].applier.backup()

    @property
    def leader(self):
        replicas = self.replicas("g")
        [host] = [host for host in replicas if self.machines[host].leader("g") == host]
        return host

    def lead(self, host):
        if self.leader != host:
            self.machines[self.leader]["g"].transfer(self.raft(host).id, self.now)
            self.pump(self.leader)
            self.run(3.0)
        assert self.leader == host

    def settles_on(self, hosts, within=60.0):
        """Return whether exactly `hosts` come to run replicas, and all are plain voters."""

        def has_settled():
            replicas = self.replicas("g")
            ids = tuple(sorted(each.raft.id for each in replicas.values()))
            configurations = [each.raft.configuration for each in replicas.values()]
            return sorted(replicas) == list(hosts) and all(
                each.members == each.voters == ids and not each.metadata for each in configurations
            )

        is_settled = self.run_until(has_settled, within)
        self.run(0.1)  # for the last writes
        return is_settled

    def lives(self, host):
        """Return the creations (+) and removals (-) of replicas on a host."""
        signs = {ReplicaCreated: "+", ReplicaRemoved: "-"}
        return [
            signs[type(event)] + event.replica
            for name, event in self.events
            if name == host and type(event) in signs
        ]

    def is_silent(self):
        self.run(60.0)
        count = len(self.frames)
        self.run(60.0)
        return len(self.frames) == count


def new_storage(disk=None):
    return GroupStorage(WalStorage(disk or SimulatedDisk(Random(1)), log_id=bytes(16)))


def make(_group, server, stored, now, application=Ledger, **options):
    return InlineStateMachine(
        application(), server, CONFIG, rng=Random(1), now=now, stored=stored, **options
    )


class Lone:
    """One host, whose writes are durable at once."""

    def __init__(self, host="a", storage=None, make=make, **options):
        self.storage = storage or new_storage()
        self.groups = Groups(host=host, storage=self.storage, make=make, now=0.0, **options)

    def pump(self, now=0.0):
        outputs = []
        self.groups.handle_timeout(now)
        while (output := self.groups.poll()) is not None:
            if isinstance(output, PersistGroups):
                self.groups.persisted(self.storage.write([output]), now)
            else:
                outputs.append(output)
        return outputs

    def notify(self, notice):
        self.groups.receive(encode_notices([notice], 1 << 20)[0], 0.0)
        return self.pump()
