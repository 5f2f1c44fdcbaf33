"""A simulated run reaches an application's deadlines, and judges what happens there."""

import pytest
from hypothesis import Phase, given, seed, settings
from hypothesis import strategies as st

from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import Pause, Propose, SkipToDeadline, play, proposals, scenarios


class Lease:
    time_from_version = 1
    end = None

    def apply(self, index, command, now):
        self.end = now + float(command)

    def next_deadline(self):
        return self.end

    def expire(self, index, now):
        self.end = None

    def snapshot(self):
        return b"" if self.end is None else b"%r" % self.end

    def restore(self, data):
        self.end = float(data) if data else None


@pytest.mark.parametrize("seconds", [60, 3600, 365 * 86_400])
def test_a_distant_deadline_expires_on_time_with_few_messages(seconds):
    cluster = Cluster(Lease, seed=1)

    play([Propose(b"%d" % seconds), SkipToDeadline()], cluster)

    assert [cluster.application(name).end for name in cluster.names] == [None] * 3
    assert seconds < cluster.now < seconds + 20
    assert cluster.messages < 1000


@pytest.mark.parametrize("steps", [[], [Propose(b"1e18")], [Propose(b"60"), Pause("leader")]])
def test_no_time_is_skipped_without_a_reachable_deadline(steps):
    cluster = Cluster(Lease, seed=1)

    play([*steps, SkipToDeadline()], cluster)

    assert cluster.now < 20


@pytest.mark.slow
def test_generated_scenarios_reach_a_deadline_after_a_day():
    class Broken(Lease):
        def expire(self, index, now):
            raise KeyError("expired")

    @seed(1)
    @settings(max_examples=100, deadline=None, database=None, phases=[Phase.generate])
    @given(scenarios(proposals(st.just(b"86400"))))
    def generate(scenario):
        play(scenario, Cluster(Broken, seed=1))

    with pytest.raises(KeyError, match="expired"):
        generate()


@pytest.mark.slow
def test_a_frequent_timer_is_not_a_failure():
    class Ticker(Lease):
        def expire(self, index, now):
            self.end = now + 0.01

    cluster = Cluster(Ticker, seed=1)

    play([Propose(b"0")], cluster)

    assert cluster.application("n1").end > 5


@pytest.mark.slow
def test_a_deadline_that_is_never_removed_is_reported():
    class Stuck(Lease):
        def expire(self, index, now):
            pass

    with pytest.raises(InvariantBroken, match="does `expire` remove it"):
        play([Propose(b"0")], Cluster(Stuck, seed=1))
