"""`add_server` fails for lack of progress, and for its length only if the caller gave a timeout."""

import pytest

from raft import Config
from raft.promotion import CatchUp, Readiness
from raft.statemachine import RequestCompleted, RequestFailed
from tests.raft.statemachine.support import Service

pytestmark = pytest.mark.slow

#: Slow timers keep 600 virtual seconds cheap.
CONFIG = Config(election_timeout=30.0, heartbeat_interval=5.0)


class Slow(Service):
    """A new server that needs 1,000 seconds for the state."""

    def __init__(self, host, **settings):
        super().__init__(config=CONFIG, **settings)
        assert type(self.request("n1", "submit", bytes(1_000_000))) is RequestCompleted
        self.add("n4")
        self.throttle("n4", 1000)
        self.began, self.host, self.number = self.now, host, self.call(host, "add_server", "n4")

    def elect(self, name):
        return super().elect(name, within=300.0)

    def wait(self):
        assert self.run_until(lambda: self.outcomes(self.host, self.number), 2000.0, every=10.0)
        [outcome] = self.outcomes(self.host, self.number)
        return type(outcome), self.now - self.began

    @property
    def members(self):
        return self.machine("n1").configuration.members


@pytest.mark.parametrize("host", ["n1", "n2"])
def test_an_addition_outlasts_the_default_timeout_while_it_advances(host):
    service = Slow(host, membership_timeout=600)  # equal to the default, but another object

    outcome, seconds = service.wait()

    assert (outcome, "n4" in service.members) == (RequestCompleted, True)
    assert 1000 < seconds < 1500


def test_an_addition_fails_ten_minutes_after_it_has_stalled():
    service = Slow("n2")
    service.run(500.0)
    service.crash("n4")

    outcome, seconds = service.wait()

    assert (outcome, "n4" in service.members) == (RequestFailed, False)
    assert 1030 < seconds < 1170


def test_another_timeout_limits_the_whole_addition():
    service = Slow("n2", membership_timeout=601)

    outcome, seconds = service.wait()

    assert (outcome, "n4" in service.members) == (RequestFailed, False)
    assert 600 <= seconds < 650


def test_a_learner_that_is_slower_than_the_writes_is_given_up(monkeypatch):
    answers = iter([Readiness.TOO_SLOW])
    monkeypatch.setattr(CatchUp, "observe", lambda *_: next(answers, Readiness.CATCHING_UP))

    outcome, seconds = Slow("n1").wait()

    assert outcome is RequestFailed
    assert seconds < 650
