"""Callers at the servers of a simulated `Cluster`, which runs a `Ledger`."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from raft import RaftError
from raft.statemachine import RequestCompleted, RequestFailed
from tests.support.raft import callers


@dataclass(eq=False)
class Call:
    """A request. `acknowledged` is the highest position that any caller had received before it."""

    host: object
    method: str
    argument: bytes | str
    acknowledged: int
    outcome: RequestCompleted | RequestFailed | None = None
    is_cancelled: bool = False
    was_unsent: bool = False

    @property
    def succeeded(self):
        return isinstance(self.outcome, RequestCompleted)


class Clients:
    """Sends requests to any server, cancels some, and checks their outcomes."""

    def __init__(self):
        self.calls = []
        self.acknowledged = 0

    def use(self, cluster, name, rng):
        if rng.random() < 0.05:
            execute = partial(cluster.call, name, "execute", forward=True)
            callers.close_session(cluster.machines[name].machine, execute)
        method = rng.choices(("submit", "query", "add_server"), (60, 35, 5))[0]
        for _ in range(rng.choice((1, 1, 1, 6))):
            if name in cluster.machines:  # A planned crash may interrupt any call.
                is_impatient = rng.random() < callers.IMPATIENT
                self.request(cluster, rng, method, name, is_impatient=is_impatient)
        return method

    def request(self, cluster, rng, method, name, *, is_impatient=False):
        argument = rng.choice(cluster.names) if method == "add_server" else b"c%d" % len(self.calls)
        call = Call(cluster.machines[name], method, argument, self.acknowledged)
        number = cluster.call(name, method, argument, context=call)
        self.calls.append(call)

        def cancel():
            if call.outcome is None and not call.host.is_over and not cluster.is_paused(name):
                call.is_cancelled = True
                call.was_unsent = cluster.call(name, "cancel", number)

        if is_impatient:
            callers.later(cluster, rng, cancel)
        return call

    def on_output(self, name, event):
        if not isinstance(event, RequestCompleted | RequestFailed):
            return
        if isinstance(call := event.context, Call):
            assert call.outcome is None, "a second outcome"
            call.outcome = event
            if call.succeeded and call.method == "submit":
                assert int(event.result) > call.acknowledged
                self.acknowledged = max(self.acknowledged, int(event.result))
            elif call.succeeded and call.method == "query":
                assert event.result >= call.acknowledged, "a stale read"

    def check_recovery(self, cluster, rng, within):
        """Check that each running member of a cluster without faults completes new commands."""

        def members():
            raft = cluster.machine(cluster.leader) if cluster.leader else None
            names = raft.configuration.members if raft else cluster.machines
            return [name for name in cluster.machines if name in names]

        def submit(name, **options):
            with suppress(RaftError):
                return self.request(cluster, rng, "submit", name, **options)

        def close_sessions():
            for host in cluster.machines.values() if cluster.leader else ():
                callers.close_session(
                    host.machine, partial(cluster.call, cluster.leader, "execute")
                )

        callers.check_recovery(cluster, rng, members, submit, close_sessions, within)

    def check(self, cluster):
        """Compare the outcomes with the ledger of a cluster that has come to rest."""
        calls = [call for call in self.calls if call.outcome or not call.host.is_over]
        assert [call for call in calls if call.outcome is None] == []
        ledger = cluster.machines[cluster.leader].machine.applier.application.commands
        assert len(set(ledger)) == len(ledger), "a command was executed twice"
        for call in calls:
            if callers.had_no_effect(call):
                assert call.argument not in ledger, "a false denial"
            elif call.succeeded and call.method == "submit":
                assert ledger[int(call.outcome.result) - 1] == call.argument
