"""Local health: the health score, late nacks, and the exact behaviour of the Lifeguard paper.

Member `a` probes b, c and d, as in `test_detector`.
"""

import heapq
from typing import Any

import pytest

from memberlist import (
    Config,
    HealthChanged,
    Memberlist,
    MemberSuspected,
    PingCompleted,
    ProbeFailed,
)
from memberlist.detector import nack_delay
from memberlist.wire.messages import IndirectPing, Ping
from tests.memberlist.vocabulary import (
    WITHOUT_NACK,
    Sent,
    ack,
    ack_from,
    address,
    deliver,
    drain,
    hears,
    helpers_of,
    nack,
    nack_from,
    next_probe,
    node,
    of,
    peace,
    prober,
    probing,
    run,
    suspect,
    tell_all,
    timeline,
)

# --- health: Lifeguard's local health multiplier ---------------------------------------------


def unhealthy(score: int, **changes: Any) -> Memberlist:
    """Return a prober that had to refute `score` times."""
    a = prober(**changes)
    for number in range(score):
        hears(a, suspect("a", a.incarnation, by="b"), now=0.0)
        assert a.health == number + 1
    tell_all(a, 0.0)
    return a


def test_a_successful_probe_improves_local_health() -> None:
    a = unhealthy(1)
    probe = next_probe(a)

    assert hears(a, ack(probe.sequence), source=probe.node, now=probe.at) == [
        PingCompleted(None, probe.node, 0.0, b""),
        HealthChanged(0, 1, "probe-answered"),
    ]


@pytest.mark.parametrize(("nacks", "missed"), [(0, 2), (1, 1)])
def test_each_missed_nack_worsens_local_health(nacks: int, missed: int) -> None:
    a, probe = probing("c")
    helpers = helpers_of(timeline(a, probe.at + 0.5))
    for helper in helpers[:nacks]:
        nack_from(a, helper, probe.sequence, now=probe.at + 0.9)

    changes = [each for each in peace(a, probe.at + 1.5, silent="c") if each[0] < probe.at + 1.5]

    assert of(HealthChanged, [output for _, output in changes]) == [
        HealthChanged(missed, 0, "nack-missed")
    ]
    assert a.stats.nacks_missed == missed


def test_repeated_nacks_from_one_helper_count_once() -> None:
    a, probe = probing("c")
    helpers = helpers_of(timeline(a, probe.at + 0.5))
    for _ in range(3):
        nack_from(a, helpers[0], probe.sequence, now=probe.at + 0.6)
    nack_from(a, helpers[1], 4711, now=probe.at + 0.6)

    (failed,) = of(ProbeFailed, run(a, probe.at + 1.0))
    assert failed.probe.nacks == 1


@pytest.mark.parametrize("knows", ["c", [node("b", versions=WITHOUT_NACK), node("c")]])
def test_without_nack_capable_helpers_a_failed_probe_adds_one(knows: Any) -> None:
    a, probe = probing("c", knows=knows)

    assert of(HealthChanged, run(a, probe.at + 1.0)) == [HealthChanged(1, 0, "probe-failed")]


def test_a_nack_does_not_end_the_probe() -> None:
    a, probe = probing("c")
    for helper in helpers_of(timeline(a, probe.at + 0.5)):
        assert hears(a, nack(probe.sequence), source=helper, now=probe.at + 0.6) == []

    ack_from(a, "c", probe.sequence, now=probe.at + 0.8)
    assert of(PingCompleted, drain(a))


@pytest.mark.parametrize("score", [1, 3])
def test_an_unhealthy_member_gives_probes_more_time(score: int) -> None:
    """The deadline grows with the score; helpers are asked after the plain timeout."""
    a = unhealthy(score)
    probe = next_probe(a)
    line = timeline(a, probe.at + score + 1.0)

    assert {at for at, output in line if helpers_of([(at, output)])} == {probe.at + 0.5}
    (failed,) = [output for at, output in line if isinstance(output, ProbeFailed)]
    assert failed.probe.ended_at == pytest.approx(probe.at + score + 1.0)
    assert failed.probe.health == score


def test_an_overrunning_probe_makes_ticks_be_skipped_not_queued() -> None:
    a = unhealthy(2)
    probe = next_probe(a)
    ack_from(a, probe.node, probe.sequence, now=probe.at + 2.6)
    drain(a)

    assert next_probe(a).at == pytest.approx(probe.at + 3.0)


def test_the_score_is_unchanged_when_all_helpers_send_a_nack() -> None:
    a = unhealthy(1)
    probe = next_probe(a)
    for helper in helpers_of(timeline(a, probe.at + 0.5)):
        nack_from(a, helper, probe.sequence, now=probe.at + 0.9)

    run(a, probe.at + 2.0)

    assert a.health == 1


# --- nacks in time (better than the peers) ---------------------------------------------------


PRESETS = ("lan", "wan", "local")


@pytest.mark.parametrize("preset", PRESETS)
def test_a_helpers_nack_is_back_before_the_period_ends(preset: str) -> None:
    config: Config = getattr(Config, preset)()
    delay = nack_delay(config.probe_interval, config.probe_timeout)

    assert 0.5 * delay < config.probe_timeout
    assert config.probe_timeout + delay < 0.95 * config.probe_interval


def live_beside_a_dead_peer(
    a: Memberlist, until: float, *, dead_one: str, nack_after: float, rtt: float
) -> list[Any]:
    """Run `a` among neighbours that respond after `rtt`; helpers also send a delayed nack."""
    mail: list[tuple[float, int, str, Any]] = []
    outputs: list[Any] = []
    names = {address(name): name for name in "abcdefgh"}

    def post(at: float, sender: str, message: Any) -> None:
        heapq.heappush(mail, (at, len(mail) + len(outputs) * 1000, sender, message))

    while True:
        due = a.next_timeout()
        now = min(mail[0][0] if mail else until + 1, until + 1 if due is None else due)
        if now > until:
            return outputs
        if mail and mail[0][0] <= now:
            _, _, sender, message = heapq.heappop(mail)
            deliver(a, message, source=sender, now=now)
        else:
            a.handle_timeout(now)
        for output in drain(a):
            outputs.append(output)
            if not isinstance(output, Sent) or names[output.to] == dead_one:
                continue
            match output.messages[0]:
                case Ping(sequence):
                    post(now + rtt, names[output.to], ack(sequence))
                case IndirectPing(sequence, name):
                    assert name == dead_one
                    post(now + rtt + nack_after, names[output.to], nack(sequence))


@pytest.mark.parametrize("preset", PRESETS)
@pytest.mark.parametrize("helpers", ["ours", "go"])
def test_a_dead_peer_leaves_a_healthy_members_health_at_0(preset: str, helpers: str) -> None:
    """Go's helpers say nack only after their whole probe timeout, too late for Go's own period."""
    a = prober("bcdef", preset=preset)
    config = a.config
    ours = nack_delay(config.probe_interval, config.probe_timeout)
    after = ours if helpers == "ours" else config.probe_timeout
    rtt = 0.05 * config.probe_timeout

    outputs = live_beside_a_dead_peer(
        a, 30 * config.probe_interval, dead_one="c", nack_after=after, rtt=rtt
    )

    assert len(of(ProbeFailed, outputs)) > 1
    assert of(HealthChanged, outputs) == []
    assert a.stats.nacks_missed == 0
    assert [event.node.name for event in of(MemberSuspected, outputs)] == ["c"]


def test_a_nack_after_the_end_of_the_probe_still_counts_for_local_health() -> None:
    a, probe = probing("c")
    helpers = helpers_of(timeline(a, probe.at + 0.5))
    line = peace(a, probe.at + 1.0, silent="c")

    for helper in helpers:
        nack_from(a, helper, probe.sequence, now=probe.at + 1.1)

    line += peace(a, probe.at + 5.0)
    assert [at for at, output in line if isinstance(output, ProbeFailed)] == [probe.at + 1.0]
    assert a.health == 0


def test_nacks_are_waited_for_from_the_moment_that_helpers_were_asked() -> None:
    """Woken late, the prober asks late: a whole timeout of the helper still fits."""
    a, probe = probing("c")
    asked = probe.at + 0.9
    a.handle_timeout(asked)
    helpers = helpers_of([(asked, output) for output in drain(a)])
    assert len(helpers) == 2
    line = peace(a, asked + 0.5, silent="c")
    assert len(of(ProbeFailed, [output for _, output in line])) == 1

    for helper in helpers:
        nack_from(a, helper, probe.sequence, now=asked + 0.6)
    peace(a, asked + 2.0)
    assert a.health == 0


# --- paper-exact Lifeguard -------------------------------------------------------------------


def test_paper_exact_the_timeout_and_the_period_grow_with_the_score() -> None:
    """Lifeguard, LHA-Probe: both x (LHM + 1); memberlist scales the deadline only."""
    a = unhealthy(1, scale_probe_timeout=True)
    probe = next_probe(a)

    line = timeline(a, probe.at + 1.0)
    assert [at for at, _ in line] == [pytest.approx(probe.at + 1.0)] * 2
    assert len(helpers_of(line)) == 2
    for helper in helpers_of(line):
        nack_from(a, helper, probe.sequence, now=probe.at + 1.5)
    (failed,) = of(ProbeFailed, run(a, probe.at + 2.0))
    assert failed.probe.ended_at == pytest.approx(probe.at + 2.0)


def test_paper_exact_the_next_probe_waits_for_the_scaled_period() -> None:
    a = unhealthy(2, scale_probe_timeout=True)
    probe = next_probe(a)
    ack_from(a, probe.node, probe.sequence, now=probe.at + 0.1)
    assert a.health == 1

    assert next_probe(a).at == pytest.approx(probe.at + 2.0)


def test_memberlists_way_the_period_stays() -> None:
    a = unhealthy(2)
    probe = next_probe(a)
    ack_from(a, probe.node, probe.sequence, now=probe.at + 0.1)

    assert next_probe(a).at == pytest.approx(probe.at + 1.0)
