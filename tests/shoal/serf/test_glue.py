"""`SerfAgent` and `shoal.disk` in a program that has its own driver."""

import subprocess
import sys
from math import inf
from random import Random

import pytest

import vivaldi
from memberlist import SendMessage
from serfevents import Recovered, UserEventReceived
from serfevents.records import Alive, Clock
from shoal.disk import SerfSnapshot
from shoal.serf.agent import Output, SerfAgent, SnapshotFailed


def agent(name, now=0.0, **options):
    return SerfAgent(name, None, rng=Random(f"{name}{now}"), now=now, **options)


def run(agents, start, end):
    """Return the outputs of the first agent. Messages to "far" take 100 ms."""
    by_name, outputs, network = {each.name: each for each in agents}, [], {}
    for tick in range(start * 50, end * 50):
        for message in network.pop(tick, ()):
            by_name[message.name].receive_message(message.data, tick / 50)
        for each in agents:
            each.handle_timeout(tick / 50)
            for output in iter(each.poll, None):
                assert isinstance(output, Output)
                if isinstance(output, SendMessage):
                    network.setdefault(tick + (5 if output.name == "far" else 1), []).append(output)
                elif each is agents[0]:
                    outputs.append(output)
    return outputs


@pytest.mark.slow
def test_the_glue_starts_no_thread_and_loads_no_event_loop(tmp_path):
    program = """
import random, sys, threading
from shoal import SerfAgent
from shoal.disk import LogDirectory, SerfSnapshot
log = LogDirectory(sys.argv[1] + "/log")
SerfAgent("a", None, rng=random.Random(), now=0.0, snapshot=SerfSnapshot(sys.argv[1] + "/serf"))
assert threading.active_count() == 1 and "asyncio" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True)


def test_peers_are_ranked_by_round_trip_time():
    agents = [agent(name, coordinates=vivaldi.Config()) for name in ("here", "far", "near")]
    agents.append(agent("blind"))
    for each in agents[1:]:
        each.join(["here"], 0.0)
    run(agents, 0, 60)
    names, seconds = zip(*agents[0].nearest(), strict=True)
    assert (names, seconds[-1]) == (("near", "far", "blind"), inf)
    with pytest.raises(ValueError, match="coordinates="):
        agents[-1].nearest()


def test_a_restarted_agent_rejoins_and_repeats_no_event(tmp_path):
    path = str(tmp_path / "data" / "serf")
    a, b = agent("a", snapshot=SerfSnapshot(path)), agent("b")
    a.join(["b"], 0.0)
    run([a, b], 0, 1)
    b.fire("reboot", b"", 1.0)
    assert UserEventReceived in map(type, run([a, b], 1, 4))
    a = agent("a", 4.0, snapshot=SerfSnapshot(path))
    assert UserEventReceived not in map(type, run([a, b], 4, 5))
    assert len(a.members) == 2
    a.leave(5.0)
    run([a, b], 5, 15)
    assert not SerfSnapshot(path).recovered.alive
    a.rejoin(15.0)
    run([a, b], 15, 20)
    assert "b" in [each.name for each in SerfSnapshot(path).recovered.alive]


def test_a_failed_write_is_reported_and_repaired(tmp_path):
    snapshot = SerfSnapshot(path := tmp_path / "data" / "serf")
    a, b = agent("a", snapshot=snapshot), agent("b")
    path.parent.rename(tmp_path / "away")
    a.join(["b"], 0.0)
    assert SnapshotFailed in map(type, run([a, b], 0, 1))
    path.parent.mkdir()
    snapshot.append(Clock(99))
    assert Alive("b", ("b", 0)) in SerfSnapshot(path).recovered.alive


def test_wrong_snapshot_arguments_are_refused(tmp_path):
    with pytest.raises(TypeError, match="SerfSnapshot"):
        agent("a", snapshot="file")
    with pytest.raises(ValueError, match="not both"):
        agent("a", snapshot=SerfSnapshot(tmp_path / "serf"), recovered=Recovered())
