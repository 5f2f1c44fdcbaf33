"""Large pools: a large push/pull with a Serf agent, and the stability of a mixed pool."""

from __future__ import annotations

import time
from functools import partial

import pytest

from memberlist import Memberlist
from tests.interop.agents import Agent, Member, alive, tags, until
from tests.interop.conftest import StartAgent, StartMember

pytestmark = pytest.mark.interop

CROWD = 900


def populate(us: Member, count: int = CROWD) -> None:
    """Add many fictitious members; no other member probes them while ours is alone."""
    for number in range(count):
        message = alive(f"ghost-{number}", (f"127.1.{number // 250}.{number % 250 + 1}", 7946))
        us.call(partial(receive, message))


def receive(message: bytes, machine: Memberlist, now: float) -> None:
    machine.receive_datagram(message, ("127.0.0.1", 9), now)


@pytest.mark.parametrize("compression", [True, False], ids=["compressed", "uncompressed"])
def test_an_exchange_of_900_members_both_ways(
    compression: bool, agent: StartAgent, member: StartMember
) -> None:
    still = {"probe_interval": 1000.0, "gossip_interval": 0.0, "compression": compression}
    them = agent("them", compression=compression)
    full, fresh = member("full", meta=tags(a="1"), **still), member("fresh", **still)
    populate(full)

    full.join(them.address)

    until(lambda: len(them.members()) == CROWD + 2)
    shown = them.members()
    assert shown["ghost-899"]["tags"] == {"role": "crowd"}
    assert shown["full"]["tags"] == {"a": "1"}

    fresh.join(them.address)

    known = {node.name for node in fresh.ask(lambda machine: machine.nodes)}
    assert known == {*shown, "fresh"}
    assert full.of("StreamRejected") == fresh.of("StreamRejected") == []


def test_an_agent_decodes_a_list_with_reused_blocks(agent: StartAgent, member: StartMember) -> None:
    full = member("full", probe_interval=1000.0, gossip_interval=0.0, compression=True)
    populate(full, 2 * CROWD)

    for number in range(3):
        them = agent(f"them-{number}")
        assert them.join(full.address)

        names = {*them.members()}
        assert names >= {"full", "them-0", *(f"ghost-{each}" for each in range(2 * CROWD))}


def test_a_mixed_pool_stays_calm(agent: StartAgent, member: StartMember) -> None:
    """Three of theirs, four of ours: nobody is suspected, everybody is healthy."""
    theirs = [agent(f"them-{number}") for number in range(3)]
    ours = [member(f"us-{number}") for number in range(4)]
    for other in theirs[1:]:
        assert other.join(theirs[0].address)
    for one in ours:
        one.join(theirs[0].address)
    until(lambda: all(len(one.ask(lambda m: m.members)) == 7 for one in ours))
    until(lambda: all(len(other.members()) == 7 for other in theirs))

    for _ in range(5):  # a busy machine makes members late now and then, and not all the time
        heard, written = [len(one.events) for one in ours], [len(t.written()) for t in theirs]
        time.sleep(12.0)  # the claim is that nothing happens: there is no condition to wait for
        accused = [one.of("MemberSuspected", since) for one, since in zip(ours, heard, strict=True)]
        logs = [their.written()[since:] for their, since in zip(theirs, written, strict=True)]
        if not any(accused) and not any("Suspect" in log for log in logs):
            break
    else:
        pytest.fail(f"there is always somebody suspected: {accused}")

    for one in ours:
        until(partial(is_healthy, one))
        for kind in ("MemberFailed", "PacketRejected", "StreamRejected"):
            assert one.of(kind) == []
        assert one.ask(lambda machine: machine.stats.probes) >= 10
    for other in theirs:
        until(partial(has_score, other, "0"))
        assert {member["status"] for member in other.members().values()} == {"alive"}


def is_healthy(one: Member) -> bool:
    return one.health() == 0


def has_score(other: Agent, score: str) -> bool:
    return other.info("health_score") == score
