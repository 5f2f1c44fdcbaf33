"""`examples/drivers/test_toolkit.py` passes the example, and shrinks planted bugs."""

from random import Random

import pytest
import test_toolkit as example
import toolkit
from hypothesis import HealthCheck, Phase, find, given, settings
from hypothesis import strategies as st

import kvstore as kv
from memberlist.testing.strategies import calls, scenarios
from raft import Role
from raft.statemachine import RequestCompleted
from raft.testing import SimulatedDisk

pytestmark = pytest.mark.simulation

SCENARIOS = scenarios(calls("write", example.PUTS), calls("read", st.just(kv.Get("key"))))
run_example = example.test_the_servers_act_as_one_store.hypothesis.inner_test


@settings(max_examples=50, derandomize=True)
@given(SCENARIOS)
def test_the_example_passes(scenario):
    run_example(scenario)


class LocalReads(toolkit.Agent):
    def read(self, command, now):
        request = super().read(command, now)
        self._outputs.appendleft(RequestCompleted(request, self.replica.store.query(command)))
        return request


class LeaderReadsLocally(toolkit.Agent):
    def read(self, command, now):
        request = super().read(command, now)
        if self.server.raft.role is Role.LEADER:
            self._outputs.appendleft(RequestCompleted(request, self.replica.store.query(command)))
        return request


class EarlyAcknowledgement(toolkit.Agent):
    def write(self, command, now):
        request = super().write(command, now)
        self._outputs.appendleft(RequestCompleted(request, self.replica.store.query(kv.Get("key"))))
        return request


class LastWriterWins(toolkit.Agent):
    """Compares the clocks of different hosts."""

    def write(self, command, now):
        entry, stamp = self.replica.store.get(command.key), int(now * 1000)
        if entry and entry.flags > stamp:
            return self.read(kv.Get(command.key), now)
        return super().write(kv.Put(command.key, command.value, flags=stamp), now)


BUGS = {
    "local reads": (example, "Agent", LocalReads),
    "local reads at the leader": (example, "Agent", LeaderReadsLocally),
    "early acknowledgement": (example, "Agent", EarlyAcknowledgement),
    "host clocks": (example, "Agent", LastWriterWins),
    "no fsync": (SimulatedDisk, "sync", lambda *_: None),
}


def fails(scenario):
    try:
        run_example(scenario)
    except Exception:  # noqa: BLE001 - any error fails the example
        return True
    return False


def search(bug, *, shrinks=False):
    """Return a scenario that fails with the bug, and passes without it."""
    limits = settings(
        max_examples=50,
        database=None,
        phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(*BUGS[bug])
        found = find(SCENARIOS, fails, settings=limits, random=Random(1))
        if shrinks:  # as `fast_settings` does
            found = found.shrink_steps(fails)
    run_example(found)
    return found


@pytest.mark.parametrize(
    "bug", ["early acknowledgement", "host clocks", "local reads at the leader"]
)
def test_a_planted_bug_is_found(bug):
    assert search(bug)


@pytest.mark.parametrize("bug", ["local reads", "no fsync"])
def test_a_planted_bug_shrinks_to_a_few_steps(bug):
    assert 0 < len(search(bug, shrinks=True)) <= 6
