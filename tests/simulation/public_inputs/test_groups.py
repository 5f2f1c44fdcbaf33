"""`raft.testing.GroupCluster`, with `Groups` and its replicas."""

from contextlib import suppress
from random import Random

import pytest
from attrs import evolve
from hypothesis import given
from hypothesis import strategies as st

from raft import RaftError
from raft.groups import Groups
from raft.statemachine import Settings
from raft.testing import GroupCluster
from raft.testing.strategies import fast_settings
from tests.simulation.public_inputs.inputs import inputs_of

HOSTS = "abcd"
GROUPS = ["g", "h"]


class Operator:
    """Each public method gives one random input. Those of `Groups` have the same names."""

    def __init__(self, seed):
        self._rng = Random(seed)
        settings = Settings(snapshot_entries=8)
        self._cluster = GroupCluster(seed, HOSTS, settings=settings, streaming=seed % 2 == 1)
        self._first = {}  # the first hosts of each generation

    def _timeout(self):
        return self._rng.choice([0.1, 5.0, 30.0])

    def create(self, host, group, _):
        generation = self._rng.choice([1, 1, 1, 2, 3])
        others = self._rng.sample([each for each in HOSTS if each != host], self._rng.randint(0, 2))
        hosts = self._first.setdefault((group, generation), [host, *others])
        if host in hosts:
            options = {"generation": generation, "timeout": self._timeout()}
            self._cluster.request(host, "create", group, hosts, **options)

    def move(self, host, group, other):
        source = self._rng.choice([each for each in HOSTS if each != other])
        self._cluster.request(host, "move", group, source, other, timeout=self._timeout())

    def add_replica(self, host, group, other):
        self._cluster.request(host, "add_replica", group, other, timeout=self._timeout())

    def remove_replica(self, host, group, other):
        self._cluster.request(host, "remove_replica", group, other, timeout=self._timeout())

    def repair(self, host, group, other):
        self._cluster.request(host, "repair", group, other, timeout=self._timeout())

    def cancel(self, host, group, _):
        self._cluster.give(host, "cancel", (group, -self._rng.randint(1, 6)))

    def drop(self, host, group, _):
        options = {"generation": self._rng.randint(1, 3), "timeout": self._timeout()}
        self._cluster.request(host, "drop", group, **options)

    def remove(self, host, group, _):
        self._cluster.give(host, "remove", (group,))

    def reachable(self, host, _, other):
        self._cluster.give(host, "reachable", (other,))

    def unreachable(self, host, _, other):
        self._cluster.give(host, "unreachable", (other,))

    def handle_timeout(self, host, *_):
        self._cluster.give(host, "handle_timeout", ())

    def _request_of_replica(self, host, group, other):
        server = self._server(group, other)
        method, *args = self._rng.choice(
            [
                ("submit", b"x"),
                ("submit", b"y"),
                ("query", b""),
                ("take_snapshot",),
                ("hold_versions", self._rng.random() < 0.5),
                ("remove_server", server),
            ]
        )
        self._cluster.request(host, method, group, *args)

    def _input_of_replica(self, host, group, other):
        machine, server = self._cluster.machines[host][group], self._server(group, other)
        method, *args = self._rng.choice(
            [
                ("campaign",),
                ("quiesce",),
                ("step_down",),
                ("transfer", server),
                ("propose_internal", b"z"),
                ("set_digest_interval", 1.0),
                ("reload", evolve(machine.raft.config, priority=self._rng.randint(0, 2))),
            ]
        )
        getattr(machine, method)(*args, self._cluster.now)
        self._cluster.pump(host)

    def _server(self, group, host):
        return self._cluster.replicas(group)[host].raft.id

    def _fault(self, host, _, other):
        cluster, loss = self._cluster, self._rng.choice([0.0, 0.2])
        self._rng.choice(
            [
                lambda: cluster.crash(host),
                lambda: cluster.restart(host),
                lambda: cluster.pause(host),
                lambda: cluster.partition([host]),
                lambda: cluster.cut(host, other),
                lambda: cluster.conditions(loss=loss, duplication=loss, reordering=loss),
                cluster.heal,
                cluster.heal,
            ]
        )()

    def _revive(self, host):
        """Restart or resume a host, and return whether it needed that."""
        cluster = self._cluster
        is_down, is_paused = host not in cluster.machines, cluster.is_paused(host)
        (cluster.restart if is_down else cluster.resume)(host)
        return is_down or is_paused

    def _play(self):
        cluster, rng = self._cluster, self._rng
        actions = [getattr(self, name) for name in OPERATIONS]
        actions += 4 * [self._request_of_replica, self._input_of_replica, self._fault]
        for group in GROUPS:
            self._first[group, 1] = hosts = rng.sample(HOSTS, 3)
            cluster.wait(cluster.request(hosts[0], "create", group, hosts))
        for _ in range(60):
            host, other = rng.sample(HOSTS, 2)
            if not self._revive(host):
                with suppress(KeyError, RaftError):  # The host lacks the group, or refuses.
                    rng.choice(actions)(host, rng.choice(GROUPS), other)
            cluster.run(rng.choice([0.0, 0.003, 0.03, 0.5, 0.5, 3.0, 3.0, 40.0]))
        cluster.heal()
        cluster.conditions(loss=0.0)
        for host in HOSTS:
            self._revive(host)
        for call in cluster.calls:
            cluster.wait(call, 700.0)
        for group in GROUPS:
            cluster.check_replicas(group)


OPERATIONS = [name for name in vars(Operator) if not name.startswith("_")]


def test_no_input_is_omitted():
    # `add` is for hosts without `make`, which the simulator does not run.
    assert inputs_of(Groups) == {*OPERATIONS, "add", "monitor", "persisted", "pump", "receive"}


@pytest.mark.simulation
@fast_settings()
@given(st.integers(0, 1 << 32))
def test_groups(seed):
    Operator(seed)._play()
