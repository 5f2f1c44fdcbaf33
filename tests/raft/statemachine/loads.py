"""Three servers under load in virtual time, each with one link, one disk and one worker."""

from __future__ import annotations

from collections import Counter
from functools import partial
from heapq import heappop, heappush
from itertools import count, cycle
from math import inf
from random import Random

from raft import Persist, ProposalDropped, ReadRefused, SendMessage
from raft.codec import encode
from raft.sessions import Attempt, RemoteClient, encode_reply
from raft.statemachine import (
    Applier,
    Query,
    ReplicatedStateMachine,
    RequestCompleted,
    RequestFailed,
    Task,
)

NAMES = ("a", "b", "c")
URGENT = b"!"


class Tally:
    """Counts how often each command was applied."""

    urgent_prefixes = (URGENT,)

    def __init__(self):
        self.applied, self.total = Counter(), 0

    def apply(self, index, command):
        self.applied[int(command[:9].removeprefix(URGENT))] += 1
        self.total += 1
        return b"ok"

    def query(self, query):
        return b"ok"

    def snapshot(self):
        return b"state"

    def restore(self, data):
        pass


class Process:
    """Polls a state machine after its inputs, and runs its timer."""

    def __init__(self, cluster, machine):
        self.cluster, self.machine, self.armed_for = cluster, machine, inf

    def call(self, method, *arguments, **options):
        self.cluster.woken[self] = None
        return getattr(self.machine, method)(*arguments, self.cluster.now, **options)

    def pump(self):
        while (output := self.machine.poll()) is not None:
            self.perform(output)
        if (due := self.machine.next_timeout()) is not None and due < self.armed_for:
            self.armed_for = due
            self.cluster.at(due, self.on_timer, due)

    def on_timer(self, due):
        if due == self.armed_for:
            self.armed_for = inf
            self.call("handle_timeout")


class Server(Process):
    sync = None  # overrides the cluster's

    def __init__(self, cluster, name):
        self.applier = Applier(Tally())
        options = {"rng": Random(name), "initial": NAMES, "status": self.applier.status()}
        super().__init__(cluster, ReplicatedStateMachine(name, now=0.0, **options))
        self.link_free = self.worker_free = self.sync_start = self.sync_end = 0.0
        self.pump()

    def perform(self, output):
        cluster, now = self.cluster, self.cluster.now
        if type(output) is SendMessage:
            data = encode(output.message)
            self.link_free = max(now, self.link_free) + 8 * len(data) / cluster.bits
            cluster.at(self.link_free + 0.0005, cluster.servers[output.to].call, "receive", data)
        elif type(output) is Persist:
            if now > self.sync_start:  # Writes that wait share the next sync.
                self.sync_start = max(now, self.sync_end, cluster.stalled_until)
                self.sync_end = self.sync_start + (self.sync or cluster.sync)
            cluster.at(self.sync_end, self.call, "persisted", output.seq)
        elif isinstance(output, Task):
            application = self.applier.application
            before, result = application.total, self.applier.run(output)
            seconds = cluster.apply * (application.total - before)
            seconds += cluster.checkpoint * (application.total > before)
            seconds += cluster.query * (type(output) is Query)
            self.worker_free = max(now, self.worker_free) + seconds
            cluster.at(self.worker_free, self.call, "finished", output, result)
        elif isinstance(output, (RequestCompleted, RequestFailed)):
            cluster.at(now, output.context, output)


class Client(Process):
    def perform(self, output):
        if type(output) is not Attempt:
            self.cluster.at(self.cluster.now, output.context, output.outcome)
            return
        self.cluster.attempts += 1
        server, reply = self.cluster.servers[output.server], partial(self.reply, output)
        try:
            server.call("execute", output.data, context=reply)
        except ProposalDropped as error:
            reply(error)

    def reply(self, attempt, outcome):
        leader = self.cluster.servers[attempt.server].machine.raft.leader
        data = encode_reply(attempt.data, outcome, leader)
        self.cluster.at(self.cluster.now + 0.001, self.call, "receive", attempt, data)


class Cluster:
    """`apply`, `query`, `checkpoint` and `sync` are in seconds, and `bits` is each link's rate."""

    def __init__(self, *, apply=0.0, query=0.0, checkpoint=0.0, sync=0.001, bits=1e9):
        self.apply, self.query, self.sync, self.bits = apply, query, 0.001, bits
        self.now = self.stalled_until = 0.0
        self.attempts, self.checkpoint = 0, checkpoint
        self.events, self.numbers, self.woken = [], count(), {}
        self.servers = {}
        self.servers.update((name, Server(self, name)) for name in NAMES)
        self.run(5)
        self.sync = sync

    @property
    def all(self):
        """The servers, the leader first."""
        leader = self.servers["a"].machine.raft.leader
        return sorted(self.servers.values(), key=lambda server: server.machine.raft.id != leader)

    def clients(self, number):
        return [Client(self, RemoteClient(NAMES, rng=Random(seed))) for seed in range(number)]

    def at(self, time, function, *arguments):
        heappush(self.events, (time, next(self.numbers), function, arguments))

    def run(self, seconds):
        end, events = self.now + seconds, self.events
        while True:
            while self.woken:
                self.woken.popitem()[0].pump()
            if events[0][0] > end:
                self.now = end
                return
            self.now = max(self.now, events[0][0])
            while events and events[0][0] <= self.now:
                _, _, function, arguments = heappop(events)
                function(*arguments)


class Callers:
    """Each call makes up to `tries` requests, `pause` apart, and leaves each after `patience`.

    Unless `cancels` is true, the server does not learn that a caller has left.

    Attributes:
        calls: The start, the end and the success of each finished call.
        without_effect: The commands that were reported to have had no effect in some attempt.
    """

    def __init__(
        self,
        targets,
        method="submit",
        *,
        size=200,
        prefix=b"",
        patience=None,
        tries=1,
        pause=0.1,
        cancels=True,
    ):
        self.prefix, self.pause, self.cancels = prefix, pause, cancels
        self.cluster, self.targets = targets[0].cluster, cycle(targets)
        self.method, self.size, self.patience, self.tries = method, size, patience, tries
        self.calls, self.codes, self.without_effect = [], Counter(), set()

    def offer(self, rate, seconds, *, every=0.05):
        """Schedule an open-loop load."""
        for number in range(round(rate * seconds)):
            self.cluster.at(self.cluster.now + number / rate // every * every, self.start)

    def loop(self, until, pause=0.0):
        """Start one caller of a closed loop."""
        cluster = self.cluster
        if cluster.now < until:
            self.start(lambda: cluster.at(cluster.now + pause, self.loop, until, pause))

    def start(self, then=tuple):
        self._try(
            next(self.targets), next(self.cluster.numbers), self.cluster.now, self.tries, then
        )

    def _try(self, target, number, start, tries, then):
        cluster, outcomes = self.cluster, []

        def end(outcome):
            outcomes.append(outcome)
            if not getattr(outcome, "indeterminate", True):
                self.without_effect.add(number)
            if len(outcomes) > 1:
                return
            is_success = isinstance(outcome, (bytes, RequestCompleted))
            self.codes["ok" if is_success else str(getattr(outcome, "code", outcome))] += 1
            if outcome == "gave up" and self.cancels:
                target.call("cancel", request)
            if is_success or tries == 1:
                self.calls.append((start, cluster.now, is_success))
                then()
            else:
                cluster.at(
                    cluster.now + self.pause, self._try, target, number, start, tries - 1, then
                )

        data = (self.prefix + b"%d" % number).ljust(self.size)
        try:
            request = target.call(self.method, data, context=end)
        except (ProposalDropped, ReadRefused):
            end("busy")
        if self.patience:
            cluster.at(cluster.now + self.patience, end, "gave up")

    def goodput(self, seconds=15):
        """Return the successful calls per second in the last `seconds`."""
        return sum(ok for _, end, ok in self.calls if end > self.cluster.now - seconds) / seconds

    def recovery(self, since, latency=1.0):
        """Return the seconds after which every new call succeeded within `latency`."""
        bad = [start for start, end, ok in self.calls if not ok or end - start > latency]
        return max([since, *bad]) - since
