"""Each state machine refuses calls that mix Unix time and monotonic time."""

from random import Random

import pytest

import memberlist
import serfevents
from raft import Raft
from raft.discovery import Discovery, server_id
from raft.groups import Groups
from raft.statemachine import InlineStateMachine, MemoryStorage
from tests.raft.statemachine.support import Ledger

UNIX, MONOTONIC, YEAR = 1_800_000_000.0, 5000.0, 365 * 86400.0


def groups(now):
    machine = Groups()
    machine.handle_timeout(now)
    return machine


MACHINES = {
    "Raft": lambda now: Raft("a", rng=Random(1), now=now),
    "InlineStateMachine": lambda now: InlineStateMachine(Ledger(), "a", rng=Random(1), now=now),
    "Groups": groups,
    "Memberlist": lambda now: memberlist.Memberlist(
        "a", ("10.0.0.1", 7946), memberlist.Config.lan(), rng=Random(1), now=now
    ),
    "SerfEvents": lambda now: serfevents.SerfEvents(
        "a", ("10.0.0.1", 7946), rng=Random(1), now=now
    ),
}
each_machine = pytest.mark.parametrize("make", MACHINES.values(), ids=MACHINES)


@each_machine
@pytest.mark.parametrize(("usual", "other"), [(MONOTONIC, UNIX), (UNIX, MONOTONIC)])
@pytest.mark.parametrize("kind", [float, int])
def test_a_call_with_another_clock_raises_before_the_time_changes(make, usual, other, kind):
    machine = make(usual)
    with pytest.raises(ValueError, match="pass the same clock"):
        machine.handle_timeout(kind(other))
    machine.handle_timeout(usual + 1)


@each_machine
@pytest.mark.parametrize(
    "times", [(0, UNIX, UNIX + 1), (0.0, 0.0, UNIX), (UNIX, 0.0), (MONOTONIC, 20 * YEAR)]
)
def test_zero_and_long_pauses_are_accepted(make, times):
    machine = make(times[0])
    for now in times[1:]:
        machine.handle_timeout(now)


def test_discovery_raises_if_its_clock_is_not_the_servers():
    rng, log = Random(1), MemoryStorage()
    name = server_id("a", log, rng)
    server = InlineStateMachine(Ledger(), name, rng=rng, now=MONOTONIC, storage=log)
    discovery = Discovery(server, expect=3)
    discovery.update([], MONOTONIC)

    with pytest.raises(ValueError, match="pass the same clock"):
        discovery.update([], UNIX)
