"""An application that records its commands, and simulated servers that run it."""

from __future__ import annotations

from collections import deque
from zlib import crc32

from raft.statemachine import (
    Applier,
    InlineStateMachine,
    ReplicatedStateMachine,
    RequestCompleted,
    RequestFailed,
    Settings,
    Task,
)
from raft.testing import Cluster


class Ledger:
    """A list of commands. A command's result is its position; a query returns the length."""

    def __init__(self):
        self.commands = []

    def apply(self, index, command):
        self.commands.append(command)
        return b"%d" % len(self.commands)

    def query(self, query):
        return len(self.commands)

    def snapshot(self):
        return b"\n".join(self.commands)

    def restore(self, data):
        self.commands = data.splitlines()

    @property
    def digest(self):
        return crc32(self.snapshot())


def inline(birth, **settings):
    options = {"rng": birth.rng, "now": birth.now, "stored": birth.stored}
    options["snapshots"] = birth.snapshots
    return InlineStateMachine(
        Ledger(), birth.name, birth.config, settings=Settings(**settings), **options
    )


class Lagging(ReplicatedStateMachine):
    """A server whose tasks run later, as on another thread; `is_stalled` suspends them."""

    def __init__(self, birth, **settings):
        options = {"rng": birth.rng, "now": birth.now, "stored": birth.stored}
        super().__init__(birth.name, birth.config, settings=Settings(**settings), **options)
        self.applier = Applier(Ledger(), birth.snapshots)
        self.tasks = deque()
        self.is_stalled = False
        self.rng = birth.rng
        self.run_at = birth.now

    def poll(self):
        while isinstance(output := super().poll(), Task):
            self.tasks.append(output)
            self.run_at = max(self.run_at, self.now)
        return output

    def next_timeout(self):
        due = super().next_timeout()
        if not self.tasks or self.is_stalled:
            return due
        return self.run_at if due is None else min(due, self.run_at)

    def handle_timeout(self, now):
        if self.tasks and not self.is_stalled and now >= self.run_at:
            for _ in range(self.rng.randint(1, len(self.tasks))):
                task = self.tasks.popleft()
                self.finished(task, self.applier.run(task), now)
            self.run_at = now + self.rng.choice((0.001, 0.01, 0.2))
            if (due := super().next_timeout()) is None or due > now:
                return  # As in a driver, a finished task fires no timer.
        super().handle_timeout(now)


class Service(Cluster):
    """A cluster with a leader."""

    def __init__(
        self, make=inline, *, count=3, config=None, witnesses=(), streaming=False, **settings
    ):
        super().__init__(
            lambda birth: make(birth, **settings),
            seed=1,
            config=config,
            view=lambda server: server.raft,
            application=lambda: Applier(Ledger()),
            wire=True,
            streaming=streaming,
        )
        self.start(count, witnesses=witnesses)
        self.elect("n1")

    def server(self, name):
        return self.machines[name].machine

    def ledger(self, name):
        return self.server(name).applier.application.commands

    def outcomes(self, name, request):
        events = (*self.events(RequestCompleted, at=name), *self.events(RequestFailed, at=name))
        return [event for event in events if event.request == request]

    def outcome(self, name, request, timeout=30.0):
        assert self.run_until(lambda: bool(self.outcomes(name, request)), timeout, every=0.05)
        (event,) = self.outcomes(name, request)
        return event

    def request(self, name, method, *args, **options):
        return self.outcome(name, self.call(name, method, *args, **options))
