"""Randomized runs: their parameters, their reports, and the detection of each kind of stall."""

from __future__ import annotations

from random import Random

import pytest
from attrs import evolve

from raft import (
    Config,
    Entries,
    EntriesCommitted,
    Entry,
    LogId,
    Output,
    Raft,
    ReadFailed,
    ReadReady,
)
from raft.messages import AppendEntries, InstallSnapshot
from raft.testing import Birth, Chaos, Cluster, InvariantBroken, Mix
from raft.testing.mixes import THEMES
from raft.testing.progress import Traffic
from tests.raft.vocabulary import voters


def raft(birth: Birth, kind: type[Raft] = Raft) -> Raft:
    return kind(birth.name, birth.config, rng=birth.rng, now=birth.now, stored=birth.stored)


def test_each_seed_generates_a_different_mix() -> None:
    mixes = [Mix.draw(Random(seed)) for seed in range(200)]

    assert {mix.theme for mix in mixes} == set(THEMES)
    assert len({str(mix) for mix in mixes}) == 200
    assert {mix.voters for mix in mixes} == {1, 2, 3, 4, 5}
    assert all(mix.weights["heal"] and mix.weights["restart"] for mix in mixes)


def test_clocks_stay_within_the_drift_that_leases_allow() -> None:
    leases = [mix for seed in range(300) if (mix := Mix.draw(Random(seed))).config.lease_reads]

    assert len(leases) > 20
    for mix in leases:
        slowest, fastest = mix.rates
        assert fastest / slowest <= 1 + mix.config.clock_drift_bound


def test_a_scenario_lists_the_steps_and_their_results() -> None:
    run = Chaos(1, steps=300, tell=True)
    run.play()

    told = run.scenario()
    assert told.startswith("seed 1: Mix(theme=")
    assert "SendMessage" in told


def test_events_are_recorded_only_on_request() -> None:
    run = Chaos(1, steps=300)
    run.play()

    assert "SendMessage" not in run.scenario()
    assert "heal everything" in run.scenario()


class Tally:
    """A wrapper with one custom input, and only the required inputs of `Raft`."""

    def __init__(self, birth: Birth) -> None:
        self.raft = raft(birth)
        self.poll, self.next_timeout = self.raft.poll, self.raft.next_timeout
        self.handle_timeout, self.receive = self.raft.handle_timeout, self.raft.receive
        self.persisted, self.bootstrap = self.raft.persisted, self.raft.bootstrap

    def add(self, now: float) -> LogId:
        return self.raft.propose(b"add", now)


@pytest.mark.slow
def test_clients_of_a_wrapping_state_machine_call_its_methods() -> None:
    committed: list[str] = []

    def use(cluster: Cluster, name: str, rng: Random) -> object:
        assert 0 <= rng.random() < 1
        return cluster.call(name, "add")

    def hear(name: str, output: Output) -> None:
        if isinstance(output, EntriesCommitted):
            committed.append(name)

    for theme in ("members", "calm"):
        run = Chaos(
            1, theme=theme, make=Tally, view=lambda machine: machine.raft, use=use, on_output=hear
        )
        run.play()

        assert run.cluster.agreed()
        assert "propose at n" in run.scenario()
    assert set(committed) >= {"n1", "n2"}


class Deaf(Raft):
    """A server that never campaigns."""

    def campaign(self, now: float) -> None:
        del now

    def next_timeout(self) -> float | None:
        return None


class Secretive(Raft):
    """A server that withholds the results of reads."""

    def poll(self) -> Output | None:
        while isinstance(output := super().poll(), ReadReady | ReadFailed):
            pass
        return output


def test_a_cluster_without_a_leader_is_stuck() -> None:
    run = Chaos(3, steps=50, theme="calm", make=lambda birth: raft(birth, Deaf))

    with pytest.raises(
        InvariantBroken, match=r"liveness: .* did not converge .*follower .* leader None"
    ):
        run.play()


def test_a_read_without_an_answer_is_stuck() -> None:
    run = Chaos(1, steps=300, theme="calm", make=lambda birth: raft(birth, Secretive))

    with pytest.raises(
        InvariantBroken, match="liveness: these reads or forwarded proposals never completed"
    ):
        run.play()


def test_a_proposal_that_is_not_committed_is_stuck(monkeypatch: pytest.MonkeyPatch) -> None:
    run = Chaos(1, steps=300, theme="calm")
    monkeypatch.setattr(run.cluster, "committed", lambda _: False)

    with pytest.raises(InvariantBroken, match="did not commit the final proposal"):
        run.play()


class Hasty(Raft):
    """Reports a heartbeat interval a hundred times as long as the one that it uses."""

    @property
    def config(self) -> Config:
        config = super().config
        return evolve(config, heartbeat_interval=100 * config.heartbeat_interval)


@pytest.mark.slow
def test_a_storm_of_messages_is_noticed() -> None:
    def hasty(birth: Birth) -> Raft:
        return raft(evolve(birth, config=evolve(birth.config, heartbeat_interval=0.001)), Hasty)

    run = Chaos(2, steps=300, theme="calm", make=hasty)

    with pytest.raises(InvariantBroken, match=r"liveness: the idle cluster sent too many messages"):
        run.play()


@pytest.mark.slow
@pytest.mark.parametrize("theme", sorted(THEMES))
def test_every_theme_runs_to_completion(theme: str) -> None:
    """Many seeds of each are simulations; a few here reach every fault and use at least once."""
    for seed in range(4):
        run = Chaos(seed, theme=theme)
        run.play()

        assert run.cluster.leader is not None, run.scenario()


@pytest.mark.slow
def test_a_removed_server_is_shut_down_without_check_quorum() -> None:
    removed = []
    for seed in range(25):
        run = Chaos(seed, theme="members")
        if not run.mix.config.check_quorum:
            run.play()
            removed += run._removed()

    assert removed


def test_a_majority_is_never_left_dead() -> None:
    run = Chaos(1, steps=20)
    run.play()

    assert not run._can_spare(set(run.cluster.names))


@pytest.mark.slow
def test_links_stay_slow_while_the_cluster_recovers() -> None:
    run = Chaos(110, steps=1500)

    run.play()

    assert any(link.rate == 32_000 for link, _ in run.cluster.links.values())


def test_data_that_is_sent_too_often_is_waste() -> None:
    entries = Entries.of([Entry(1, 1, bytes(20_000))])
    append = AppendEntries("b", "a", 1, 0, 0, entries, 0)
    chunk = InstallSnapshot("c", "a", 1, 1, 1, voters("a"), 1, 20_000, 0, 0, bytes(20_000))
    traffic = Traffic()
    for message in [append, chunk] * 2:
        traffic.count(message)
    traffic.check()

    traffic.count(append)
    traffic.count(chunk)

    with pytest.raises(InvariantBroken, match="waste: 120000 bytes were sent to copy 40000 bytes"):
        traffic.check()
