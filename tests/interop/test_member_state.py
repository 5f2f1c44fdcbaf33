"""Member state in a pool with a real Serf agent."""

import os
from contextlib import ExitStack

import pytest

import shoal
from memberlist import Memberlist, exchange
from memberlist.wire.codec import encode_ack
from memberlist.wire.messages import STATE_PREFIX
from tests.interop.agents import until

pytestmark = pytest.mark.interop

LOCAL = {"bind": "127.0.0.1:0", "profile": "local"}


def exchange_state(a, b):
    """Spread small and large values, until state messages have also gone to `them`."""
    sent = []

    def spy(core):
        gossip = core.machine.member_state._gossip
        send = gossip._send
        gossip._send = lambda to, *args, **options: (sent.append(to), send(to, *args, **options))

    a.inspect(spy)
    for member in (a, b):
        member.wait_for(3)
    while sent.count("them") < 10:
        for value in (os.urandom(10), os.urandom(50_000)):
            a.set_state("k", value)
            b.states.wait_for(lambda all_, v=value: all_.get("a") == {"k": v}, timeout=60)


@pytest.mark.essential
@pytest.mark.parametrize("key", [None, bytes(range(32))], ids=["plain", "encrypted"])
def test_a_serf_agent_ignores_member_state(agent, key):
    them = agent("them", key=key)
    with ExitStack() as stack:
        a, b = (
            stack.enter_context(shoal.sync.Member(name, key=key, join=[them.address], **LOCAL))
            for name in "ab"
        )
        exchange_state(a, b)
        until(lambda: them.status("a") == them.status("b") == "alive")
        lines = them.written().splitlines()

    complaints = [line for line in lines if "[ERR" in line or "[WARN" in line]
    # A busy machine can delay a probe.
    assert [line for line in complaints if "ping" not in line and "Refuting" not in line] == []


@pytest.mark.parametrize("key", [None, bytes(range(32))], ids=["plain", "encrypted"])
def test_a_serf_agent_accepts_the_state_hash_in_a_tcp_ack(agent, key, monkeypatch):
    """Without UDP acks, the agent's probes succeed only over TCP."""
    them = agent("them", "-profile=lan", key=key)
    payloads = []
    monkeypatch.setattr(
        exchange, "encode_ack", lambda *ack: payloads.append(ack[1]) or encode_ack(*ack)
    )
    with shoal.sync.Member("a", key=key, join=[them.address], bind="127.0.0.1:0") as a:
        a.set_state("k", b"v")
        until(lambda: them.status("a") == "alive")
        monkeypatch.setattr(Memberlist, "receive_datagram", lambda *_: None)

        until(lambda: them.written().count("Was able to connect to a") >= 2)

        assert payloads[-1].startswith(STATE_PREFIX)
        assert "Suspect a has failed" not in them.written()
        assert "[ERR" not in them.written()
