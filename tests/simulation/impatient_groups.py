"""A `GroupChaos` whose callers cancel commands, reads and membership changes at random."""

from contextlib import suppress
from functools import partial

from attrs import define

from raft import RaftError
from raft.testing import GroupChaos
from raft.testing.group_cluster import Call
from tests.support.raft import callers

#: The operator's other requests belong to steps of several, which need each outcome.
CANCELLABLE = {"submit", "query", "move", "add_replica", "remove_replica", "remove_server"}


@define
class CancellableCall(Call):
    was_unsent: bool = False


class ImpatientChaos(GroupChaos):
    def __init__(self, seed):
        super().__init__(seed)
        self.cancelled = []
        self._impatient = callers.IMPATIENT
        self._plain_request, self.cluster.request = self.cluster.request, self._request_at

    def _request_at(self, host, method, group, *arguments, **options):
        cluster = self.cluster
        if method not in CANCELLABLE or group not in self._bootstraps:
            return self._plain_request(host, method, group, *arguments, **options)
        groups, call = cluster.machines[host], CancellableCall(host, group, method)
        owner, prefix = (groups, (group,)) if hasattr(groups, method) else (groups[group], ())
        number = getattr(owner, method)(*prefix, *arguments, cluster.now, context=call, **options)
        cluster.calls.append(call)
        cluster.pump(host)

        def cancel():
            if call.outcome is None and not call.is_lost:
                self.cancelled.append(call)
                # `groups[group]` tells the host to poll the replica again.
                current = groups if prefix else groups[group]
                call.was_unsent = current.cancel(*prefix, number, cluster.now)
                cluster.pump(host)

        if self._rng.random() < self._impatient:
            callers.later(cluster, self._rng, cancel)
        return call

    def _write(self, group):
        for _ in range(3 if self._impatient else 1):
            super()._write(group)

    def _read(self, group):
        for _ in range(3 if self._impatient else 1):
            super()._read(group)

    def _check(self, group):
        cluster, self._impatient = self.cluster, 0
        self._await_settled(group)

        def submit(host, is_impatient=False):
            self._impatient = int(is_impatient)
            with suppress(RaftError):
                self._operate(group, "submit", self._command(len(self._operations)), host)
                return self._operations[-1][0]

        def close_sessions():
            for host, machine in cluster.replicas(group).items():
                execute = partial(cluster.request, host, "execute", group, forward=True)
                callers.close_session(machine, execute)

        def hosts():
            return list(cluster.replicas(group))

        callers.check_recovery(cluster, self._rng, hosts, submit, close_sessions, within=20.0)
        super()._check(group)

    def _check_ledger(self, group, final):
        super()._check_ledger(group, final)
        for call in self.cancelled:
            callers.had_no_effect(call)
        for call, _, command, _ in self._operations:
            assert not (callers.had_no_effect(call) and command in final), "a false denial"
