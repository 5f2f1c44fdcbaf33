"""Random faults: every command is executed at most once, and every result is correct."""

from __future__ import annotations

from functools import partial

import pytest

from raft.statemachine import Applier, RequestCompleted, RequestFailed
from raft.testing import Chaos
from raft.testing.mixes import THEMES
from tests.raft.statemachine.support import Lagging, Ledger, inline


class Clients:
    """Sends requests to any server, and checks their outcomes against the final ledger."""

    def __init__(self):
        self.count = 0
        self.pending = {}
        self.positions = {}
        self.rejected = []
        self.queries = 0

    def use(self, cluster, name, rng):
        self.count += 1
        choice = rng.random()
        if choice < 0.6:
            method, argument = "submit", b"%d" % self.count
        elif choice < 0.97:
            method, argument = "query", b""
        else:
            method, argument = "add_server", rng.choice(cluster.names)
        context = (self.count, method, argument, max(self.positions.values(), default=0))
        self.pending[context] = cluster.machines[name]
        try:
            return cluster.call(name, method, argument, context=context)
        except Exception:
            del self.pending[context]
            raise

    def on_output(self, name, event):
        if not isinstance(event, RequestCompleted | RequestFailed):
            return
        del self.pending[event.context]
        _, method, argument, acknowledged = event.context
        if isinstance(event, RequestFailed):
            if method == "submit" and not event.indeterminate:
                self.rejected.append(argument)
        elif method == "submit":
            self.positions[argument] = int(event.result)
            assert int(event.result) > acknowledged
        elif method == "query":
            self.queries += 1
            assert event.result >= acknowledged, "a stale read"

    def check(self, cluster):
        cluster.run(12.0)
        assert not [context for context, host in self.pending.items() if not host.is_over]
        ledger = cluster.machines[cluster.leader].machine.applier.application.commands
        assert len(set(ledger)) == len(ledger), "a command was executed twice"
        assert not set(self.rejected) & set(ledger)
        for command, position in self.positions.items():
            assert ledger[position - 1] == command


def play(seed, theme, make, steps=1000):
    clients = Clients()
    run = Chaos(
        seed,
        theme=theme,
        steps=steps,
        make=partial(make, snapshot_entries=5, membership_timeout=2.0, request_timeout=5.0),
        view=lambda server: server.raft,
        application=lambda: Applier(Ledger()),
        use=clients.use,
        on_output=clients.on_output,
    )
    run.play()
    clients.check(run.cluster)
    return run, clients


@pytest.mark.simulation
@pytest.mark.parametrize("theme", sorted(THEMES))
def test_results_are_correct_under_any_faults(theme, seed):
    play(seed, theme, inline if seed % 3 == 1 else Lagging)


@pytest.mark.slow
def test_a_run_executes_commands_and_queries_and_takes_snapshots():
    run, clients = play(1, "calm", Lagging, steps=3000)

    assert len(clients.positions) > 10
    assert clients.queries > 5
    assert any(disk.snapshot is not None for disk in run.cluster.disks.values())
