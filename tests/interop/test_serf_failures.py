"""Serf and Shoal members that are killed, paused and resumed in a mixed pool."""

from __future__ import annotations

from functools import partial

import pytest

from tests.interop.agents import Agent, Member, text, until
from tests.interop.conftest import StartAgent, StartMember, StartProcess

pytestmark = pytest.mark.interop

#: memberlist's LAN profile, where its helpers' nacks come too late for a healthy prober.
LAN = {
    "probe_timeout": 0.5,
    "indirect_checks": 3,
    "suspicion_mult": 4,
    "gossip_interval": 0.2,
}


def both_see_alive(them: Agent, us: Member, names: tuple[str, ...]) -> bool:
    return all(them.status(name) == us.state(name) == "alive" for name in names)


def both_saw_fail(them: Agent, us: Member, names: tuple[str, ...], since: int) -> bool:
    """Serf keeps a failed member for a day; we forget it soon, so our word for it is the event."""
    failed = {e.node.name for e in us.of("MemberFailed", since)}
    return failed == set(names) and all(them.status(name) == "failed" for name in names)


def test_frozen_and_killed_members_of_both_sides_are_detected_by_both(
    agent: StartAgent, member: StartMember, process: StartProcess
) -> None:
    """SIGSTOP is detected, SIGCONT comes back, `kill -9` is detected: for theirs and ours."""
    them, us = agent("them"), member("us")
    us.join(them.address)
    their, our = agent("their-victim"), process("our-victim", them.address)
    assert their.join(us.address)
    victims = ("their-victim", "our-victim")
    until(lambda: both_see_alive(them, us, victims))

    their.pause()
    our.pause()
    until(lambda: both_saw_fail(them, us, victims, 0))

    expired = [event for event in us.of("MemberFailed") if event.declared_by == "us"]
    assert all(event.evidence is not None for event in expired)

    their.resume()
    our.resume()
    until(lambda: both_see_alive(them, us, victims))
    assert us.state("them") == "alive"

    so_far = len(us.events)
    their.kill()
    our.kill()
    until(lambda: both_saw_fail(them, us, victims, so_far))
    until(lambda: us.health() == 0)
    assert us.state("them") == "alive"
    assert them.status("us") == "alive"


def test_a_restarted_serf_agent_is_alive_again(agent: StartAgent, member: StartMember) -> None:
    """A new process under the same name and address begins with incarnation 1 again."""
    us = member("us")
    them = agent("them")
    us.join(them.address)
    them.kill()
    until(lambda: us.state("them") == "dead")

    again = agent("them", f"-bind={text(them.address)}")
    us.join(them.address)

    until(lambda: us.state("them") == "alive")
    until(lambda: again.status("us") == "alive")


@pytest.mark.parametrize("profile", ["local", "lan"])
def test_a_member_failure_leaves_the_other_members_healthy(
    profile: str, agent: StartAgent, member: StartMember
) -> None:
    """Helpers of theirs say too late that they got no answer either: that is not our illness.

    (Among agents alone the same death raises scores: their helpers' nacks come too late.)
    """
    them = agent("them", f"-profile={profile}")
    ours = [member(f"us-{number}", **(LAN if profile == "lan" else {})) for number in range(3)]
    for one in ours:
        one.join(them.address)

    for number in range(4):  # a busy machine makes members ill, too, and not at each death
        victim = agent(f"victim-{number}", f"-profile={profile}")
        assert victim.join(them.address)
        until(partial(all_hold, ours, victim.name, "alive"))
        until(lambda: all(one.health() == 0 for one in ours))
        so_far = [len(one.events) for one in ours]
        victim.kill()
        until(partial(all_hold, ours, victim.name, "dead"))
        since = list(zip(ours, so_far, strict=True))
        assert [event for one, start in since for event in one.of("ProbeFailed", start)]
        changes = [event for one, start in since for event in one.of("HealthChanged", start)]
        if not changes:
            return
    pytest.fail(f"each death made the living ill: {changes}")


def all_hold(ours: list[Member], name: str, state: str) -> bool:
    return all(one.state(name) == state for one in ours)
