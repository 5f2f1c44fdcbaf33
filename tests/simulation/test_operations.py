"""A discovered cluster survives an operator's actions, or names a remedy that works."""

import re
from contextlib import suppress
from itertools import count

import pytest

from raft import ProposalDropped
from raft.discovery import server_name
from tests.simulation.deployment import Deployment, is_majority

pytestmark = [pytest.mark.simulation, pytest.mark.smoke]

ACTIONS = 6
EXPECT = 3
PATIENCE = 45.0  # election timeouts


class Operator(Deployment):
    def __init__(self, seed):
        super().__init__(seed)
        self.names, self.values = (f"n{number}" for number in count()), count()
        self.founders, self.options = [], {}
        self.backup = None  # and the writes that it holds

    def note(self, *words):
        print(f"{self.now:7.2f}", *words, f"[{self.latest[1]}]")

    def pause(self):
        self.run(self.rng.choice((0, 0.05, 0.3, 0.7, 1.5, 6)) * self.rng.uniform(0.5, 1.5))

    def leads(self, name):
        return self.servers[name].raft.leader == self.servers[name].raft.id

    def pick(self, most=1):
        """Return running servers, often including the leader."""
        names = sorted(self.discoveries)
        leaders = [name for name in names if self.leads(name)]
        names = self.rng.choices(names + leaders, k=most) if names else []
        return list(dict.fromkeys(names))

    def boot(self, name):
        """Start a server with its usual arguments, unless `EXPECT` servers would then be new."""
        rafts = (self.servers[each].raft for each in self.founders if each in self.servers)
        has_member = any(raft.configuration.voters for raft in rafts)
        self.note("start", name)
        expect = EXPECT * (name in self.founders and has_member)
        try:
            self.start(name, expect=expect, **self.options)
        except ValueError as error:  # Its disk is from before the restore.
            if "to keep the log, start without `backup`" not in str(error):
                raise
            self.start(name, expect=expect)

    def halt(self, name, *, leave=False, erase=False):
        self.note("stop", name, f"{leave=} {erase=}")
        if leave:
            self.leave(name)
            self.run(self.rng.choice((0, 0.1, 0.3, 1, 2)))
        self.stop(name)
        if erase:
            self.erase(name)

    def form(self, names):
        self.founders = names
        for name in names:
            self.start(name, expect=EXPECT, **self.options)
            self.run(self.rng.random())
        assert self.run(PATIENCE, lambda: self.latest[1]), self.problems

    # --- actions

    def kill(self):
        for name in self.pick():
            self.halt(name)

    def revive(self):
        for name in sorted(self.servers.keys() - self.discoveries.keys()):
            self.boot(name)

    def restart(self, **how):
        names = self.pick(self.rng.choice((1, 1, 2)))
        for name in names:
            self.halt(name, **how)
        self.pause()
        for name in names:
            self.boot(name)

    def restart_with_a_leave(self):
        self.restart(leave=True)

    def lose_disks(self):
        self.restart(erase=True)

    def scale_up(self):
        for _ in range(self.rng.randint(1, 2)):
            if len(self.discoveries) < 6:
                self.boot(next(self.names))

    def scale_down(self):
        for name in self.pick(self.rng.randint(1, 2)):
            if len(self.discoveries) > 1:
                self.halt(name, leave=self.rng.random() < 0.7, erase=True)
                self.pause()

    def replace(self):
        names, is_early = self.pick(self.rng.randint(1, 2)), self.rng.random() < 0.5
        for _ in names * is_early:
            self.boot(next(self.names))
        self.pause()
        for name in names:
            self.halt(name, leave=self.rng.random() < 0.5, erase=True)
        self.pause()
        for _ in names * (not is_early):
            self.boot(next(self.names))

    def restore(self):
        """Start a new cluster from the backup. One dead server keeps its old disk."""
        self.note("restore")
        dead = [
            name
            for name, server in self.servers.items()
            if name not in self.discoveries and len(server.raft.configuration.voters) > 1
        ]
        names = sorted(self.discoveries)
        for name in names:
            self.stop(name)
        for name in self.servers.keys() - dead[:1]:
            self.erase(name)
        self.forget_cluster()
        data, self.acknowledged = self.backup[0], list(self.backup[1])
        self.options = {"backup": lambda: data}
        self.form([*names, *(next(self.names) for _ in range(EXPECT))][:EXPECT])

    # --- checks and remedies

    def is_quorum(self, ids):
        """Whether `ids` are a majority of the latest configuration, and of the latest they know.

        The two differ if a leader stops after it commits a change, before the others learn that.
        """
        rafts = [server.raft for server in self.servers.values() if server.raft.id in ids]
        if not is_majority(ids, self.latest[1]):
            return False
        return is_majority(ids, max(rafts, key=lambda raft: raft.configuration_index).configuration)

    def has_majority(self):
        return self.is_quorum(self.running)

    def write(self):
        """Return whether the leader has acknowledged a write, and then take a backup."""
        for name in self.discoveries:
            server, value = self.servers[name], b"<%d>" % next(self.values)
            if self.leads(name):
                with suppress(ProposalDropped):
                    server.submit(value, self.now, context=value)
                self.step(name)
                if self.run(0.5, lambda value=value: value in self.acknowledged):
                    data = server.applier.application.data
                    assert all(each in data for each in self.acknowledged), "a write was lost"
                    self.backup = server.applier.backup(), list(self.acknowledged)
                    return True
        return False

    def resume_writes(self):
        deadline = self.now + PATIENCE
        while not self.write():
            if not self.has_majority() and self.repair_quorum():
                deadline = self.now + PATIENCE
            assert self.now < deadline, f"no writes with {self.running}: {self.problems}"
            self.run(0.5)

    def stopped(self, reason):
        """Return the servers that a problem names, and that can restart with their storage."""
        ids = set(re.findall(r"'(.+?)'", reason)) - self.running
        return [name for name, server in self.servers.items() if server.raft.id in ids]

    def repair_quorum(self):
        """Apply the mildest remedy that a problem names; return whether there was one."""
        problems = self.problems
        for reason in problems:
            if "restart or reconnect them" in reason and (names := self.stopped(reason)):
                self.note(reason)
                self.boot(self.rng.choice(names))
                return True
        rafts = (self.servers[name].raft for name in self.discoveries)
        if not any(raft.id in raft.configuration.members for raft in rafts):
            if self.running and not re.search("restart its voters|start the other", str(problems)):
                return False
            can_revive = len(self.servers) > len(self.discoveries)
            (self.revive if can_revive else self.restore)()
            return True
        disks = {server.raft.id for server in self.servers.values()}
        if any("from a backup" in reason for reason in problems):
            if self.is_quorum(disks):
                return False  # a server with an old configuration; another must know better
            self.restore()
            return True
        return False

    def repair_members(self):
        """Apply remedies until exactly the running servers vote, and no problem remains."""
        deadline = self.now + 4 * PATIENCE
        while self.problems or set(self.latest[1].all_voters) != self.running:
            assert self.now < deadline, f"{self.running} run: {self.problems}"
            for reason in self.problems:
                if self.repair_member(reason):
                    self.note(reason)
                    self.run(3)
                    break
            self.run(1)
            if not self.has_majority():
                self.resume_writes()

    def repair_member(self, reason):
        if "belongs to another cluster" in reason:
            for name in [server_name(id_) for id_ in sorted(self.foreign & self.running)]:
                self.halt(name, erase=True)
                self.boot(name)
        elif "is down" not in reason:
            return False
        elif (names := self.stopped(reason)) and self.rng.random() < 0.5:
            self.boot(names[0])
        elif self.rng.random() < 0.5:
            self.boot(next(self.names))
        else:
            [name] = (name for name, each in self.discoveries.items() if reason in each.problems)
            self.servers[name].remove_server(reason.split("'")[1], self.now)
            self.step(name)
        return True

    def play(self):
        self.form([next(self.names) for _ in range(EXPECT)])
        for _ in range(self.rng.randint(0, 2)):
            self.boot(next(self.names))
        self.run(3)
        self.resume_writes()
        common = [self.restart, self.restart_with_a_leave, self.lose_disks, self.replace]
        common += [self.scale_up, self.scale_up, self.scale_down, self.kill]
        for action in self.rng.choices([*common, *common, self.revive, self.restore], k=ACTIONS):
            if self.rng.random() < 0.25 and len(self.servers) == len(self.discoveries):
                self.kill()
                self.pause()
            action()
            self.pause()
            if self.rng.random() < 0.7:
                self.resume_writes()
        self.resume_writes()
        self.repair_members()
        self.resume_writes()


def test_a_cluster_survives_its_operator(seed):
    Operator(seed).play()
