"""Keys change while the pool runs, without losing a member."""

from __future__ import annotations

import base64
import sys
from contextlib import ExitStack
from functools import partial
from random import Random

import pytest

from memberlist import Keyring
from serfevents import Config, RotationStopped, Stage
from serfevents.wire.codec import decode_query_response
from serfevents.wire.messages import MessageType
from shoal import SerfAgent
from tests.interop.agents import Agent, until
from tests.interop.conftest import StartAgent, StartMember
from tests.support.hosts import Running
from tests.support.releases import LAST, unpack

pytestmark = pytest.mark.interop

OLD, NEW = bytes(range(32)), bytes(range(1, 33))


def text(key: bytes) -> str:
    return base64.b64encode(key).decode()


def test_keys_are_rotated_while_the_pool_runs(agent: StartAgent, member: StartMember) -> None:
    """Install everywhere, use everywhere, remove everywhere: `serf keys` there, a keyring here.

    `serf keys` ends with an error because we do not answer Serf's queries (that is another
    layer's work); the agents have carried it out all the same, as their files show.
    """
    them = agent("them", key=OLD, keyring=True)
    other = agent("other", key=OLD, keyring=True)
    us = member("us", key=OLD)
    us.join(them.address)
    assert other.join(us.address)
    assert us.keyring is not None
    # We pass no queries of Serf on, so they must know each other before one is sent.
    until(lambda: them.status("other") == other.status("them") == "alive")

    def carried_out(order: str, expected: list[bytes]) -> bool:
        # Repeated, as an agent may miss a query: its local profile sends each one but twice, and
        # both may have gone to us.
        them.cli("keys", order)
        return them.keys() == other.keys() == expected

    until(partial(carried_out, f"-install={text(NEW)}", [OLD, NEW]))
    us.keyring.add(NEW)
    us.join(them.address, other.address)
    until(partial(carried_out, f"-use={text(NEW)}", [NEW, OLD]))
    us.join(them.address, other.address)  # they seal with the new key, we with the old one
    us.keyring.use(NEW)
    us.join(them.address, other.address)
    until(partial(carried_out, f"-remove={text(OLD)}", [NEW]))
    us.keyring.remove(OLD)

    us.join(them.address, other.address)
    us.await_answers()
    assert us.keyring.keys == (NEW,)
    assert us.of("MemberFailed") == []
    assert us.of("PacketRejected") == []
    until(lambda: them.status("us") == other.status("us") == "alive")


def test_serf_and_the_last_release_respond_to_a_rotations_retries(agent, tmp_path) -> None:
    class Released(Agent):
        path = f"PYTHONPATH={unpack(tmp_path / 'release', LAST)}"
        program = ("env", path, sys.executable, "-P", "-m", "shoal", "agent")

    def make(address, now):
        events = Config(query_timeout_mult=5)
        us = SerfAgent("us", address, events=events, rng=Random(1), now=now, keyring=Keyring([OLD]))
        receive = us.events.receive

        def lose_the_first_response_of_each_stage(payload, source, now):
            if payload[0] == MessageType.QUERY_RESPONSE and us.events.rotation:
                response = us.events.rotation.stage, decode_query_response(payload).source
                if response not in lost:
                    lost.add(response)
                    return
            receive(payload, source, now)

        us.events.receive = lose_the_first_response_of_each_stage
        return us

    lost = set()
    with ExitStack() as stack:
        peers = [agent("serf", key=OLD, keyring=True)]
        peers.append(Released("released", tmp_path, key=OLD, keyring=True))
        stack.callback(peers[1].kill)
        us = Running("asyncio", make)
        stack.callback(us.close)
        assert all(peer.join(us.address) for peer in peers)
        until(lambda: len(us.ask(lambda it: it.members)) == 3)

        us.call(lambda it, now: it.rotate_keys(NEW, now))
        until(lambda: us.ask(lambda it: it.events.rotation is None))

        assert not any(isinstance(it, RotationStopped) for it in us.events)
        assert [peer.keys() for peer in peers] == [[NEW], [NEW]]
        assert len(lost) == 2 * (len(Stage) - 1)
