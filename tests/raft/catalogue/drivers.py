"""Drivers of a counter, tested for linearizability as in `examples/packages/test_counter.py`."""

from collections import deque

from attrs import evolve
from hypothesis import strategies as st

from kvstore.testing import UNKNOWN, Model, Operation, Verdict, check
from raft import HardState, Persist
from raft.statemachine import (
    Applier,
    ReplicatedStateMachine,
    RequestCompleted,
    RequestFailed,
    Task,
)
from raft.testing import Cluster
from raft.testing.strategies import calls, play
from tests.raft.catalogue.registry import bug, correct, for_scenarios


class Total:
    value = 0

    def apply(self, index, command):
        self.value += int(command)
        return self.snapshot()

    def query(self, query):
        return self.snapshot()

    def snapshot(self):
        return b"%d" % self.value

    def restore(self, data):
        self.value = int(data)


class OneServer(Model):
    def initial(self):
        return 0

    def step(self, state, request, output):
        total = state + int(request.args[0] or 0)
        return output in (b"%d" % total, UNKNOWN), total


@for_scenarios(calls("submit", st.integers(1, 9).map(b"%d".__mod__)), calls("query", st.just(b"")))
def linearizable(kind, scenario):
    history = [Operation(*asked) for asked in play(scenario, Cluster(kind, seed=1))]
    report = check(OneServer(), history, allow_empty=True)
    assert report.verdict is Verdict.LEGAL, report


@correct(linearizable)
class Driver:
    """Runs the tasks, numbers the clients' requests, and retries those that had no effect."""

    def __init__(self, birth):
        self.applier = Applier(Total())
        self.server = ReplicatedStateMachine(
            birth.name, birth.config, rng=birth.rng, now=birth.now, stored=birth.stored
        )
        self.responses, self.count = deque(), 0

    def __getattr__(self, name):
        return getattr(self.server, name)

    def submit(self, command, now):
        self.count += 1
        self.server.submit(command, now, context=(self.count, command))
        return self.count

    def query(self, query, now):
        self.count += 1
        self.server.query(query, now, context=(self.count, None))
        return self.count

    def poll(self):
        while not self.responses:
            match output := self.server.poll():
                case RequestCompleted(context=(number, _)):
                    self.respond(number, output.result)
                case RequestFailed(context=(_, bytes(command))) if self.may_retry(output):
                    self.server.submit(command, self.now, context=output.context)
                case Persist():
                    return self.write(output)
                case _ if isinstance(output, Task):
                    self.server.finished(output, self.applier.run(output), self.now)
                case _:
                    return output
        return self.responses.popleft()

    def respond(self, number, result):
        self.responses.append(RequestCompleted(number, result))

    def may_retry(self, failure):
        return not failure.indeterminate

    def write(self, persist):
        return persist


@bug("jgroups-extras/jgroups-raft#208")
class LocalRead(Driver):
    def query(self, query, now):
        self.count += 1
        self.respond(self.count, self.applier.application.query(query))
        return self.count


@bug("deventlab/d-engine#381")
class LeaderReadsLocally(Driver):
    def query(self, query, now):
        return (LocalRead if self.raft.leader == self.raft.id else Driver).query(self, query, now)


@bug()
class RespondsBeforeCommit(Driver):
    def submit(self, command, now):
        number = super().submit(command, now)
        self.respond(number, b"%d" % (self.applier.application.value + int(command)))
        return number


@bug("cloud-software-foundation/c5#195")
class RetriesUnknownOutcome(Driver):
    def may_retry(self, failure):
        return True


@bug()
class AssumesOneClient(Driver):
    def respond(self, number, result):
        super().respond(self.count, result)


@bug("robustmq/robustmq#2039")
class ConfirmsBeforeSync(Driver):
    def write(self, persist):
        self.server.persisted(persist.seq, self.now)
        return persist

    def persisted(self, seq, now):
        pass


@bug("NodeDB-Lab/nodedb#161")
class DropsHardState(Driver):
    def write(self, persist):
        return evolve(persist, hard_state=HardState(1))


@bug()
class StartsWithoutItsLog(Driver):
    def __init__(self, birth):
        super().__init__(evolve(birth, stored=type(birth.stored)()))
