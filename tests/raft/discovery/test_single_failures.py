"""Each server crashes, or is isolated, after each message of a change to its cluster.

A scenario prepares the change, and returns a function that tells whether it is over.
"""

from functools import partial
from itertools import count, product

import pytest

from tests.raft.discovery.interrupted import BACKED_UP, Servers, backup_with_commands

#: This many consecutive seeds share the messages of one run.
SHARES = 5


def first_write(servers):
    servers.write("a", b"first")
    return lambda: b"first" in servers.acknowledged


def bootstrap(servers, **options):
    servers.slow = dict.fromkeys("bc", 2.5)  # They vote before they know of their cluster.
    return first_write(servers.start("abc", expect=3, **options))


def restore(servers):
    servers.acknowledged += BACKED_UP
    return bootstrap(servers, backup=backup_with_commands)


def restore_on_one_server(servers):
    servers.acknowledged += BACKED_UP
    servers.start("a", initial=list("abc"), initial_state=backup_with_commands())
    return first_write(servers.start("bc"))


def addition(servers):
    servers.form("ab")
    request = servers.start("c")["a"].add_server("c", servers.now)
    servers.write("b", b"meanwhile")
    return lambda: ("a", request) in servers.outcomes


def removal(requester, removed, servers):
    names = servers.form("ab")
    gone = names[removed]
    servers[names[requester]].remove_server(
        gone, servers.now, context=partial(servers.retire, gone)
    )
    return lambda: gone not in servers.options


def replacement(servers):
    leader, _, lost = servers.form("abc", expect=3)
    servers.crash(lost)
    del servers.storages[lost]
    new, raft = servers.start(lost)[lost].raft.id, servers[leader].raft
    return lambda: new in raft.configuration.voters and not raft.configuration.is_joint


SCENARIOS = {
    "bootstrap": bootstrap,
    "restore": restore,
    "restore on one server": restore_on_one_server,
    "addition": addition,
    "leader removes follower": partial(removal, 0, 1),
    "leader removes itself": partial(removal, 0, 0),
    "follower removes leader": partial(removal, 1, 0),
    "follower removes itself": partial(removal, 1, 1),
    "replacement": replacement,
}


def survives(servers, is_over):
    """Return whether the fault came before the end of the change."""
    assert servers.run(60, lambda: is_over() or servers.countdown <= 0)
    if is_interrupted := servers.countdown <= 0:
        for name in servers.servers:
            servers.write(name, b"during " + name.encode())
        servers.run(4)
    servers.countdown = -1
    servers.restart_all()

    assert any(
        servers.run(30, lambda: servers.leader)
        and servers.commit(servers.leader, b"last %d" % each)
        for each in range(2)
    ), "no progress"
    leader = servers[servers.leader]
    members = [
        each
        for each in servers.servers.values()
        if each.raft.id in leader.raft.configuration.members
    ]
    commands = leader.application.commands
    assert servers.run(
        10, lambda: all(each.application.commands == commands for each in members)
    ), "the replicas differ"
    assert all(commands.count(each) == 1 for each in servers.acknowledged), "a write is lost"
    return is_interrupted


@pytest.mark.simulation
@pytest.mark.parametrize("scenario", SCENARIOS)
def test_one_failure_loses_nothing(scenario, seed):
    for fault, victim in product(("crash", "isolate"), "abc"):
        for messages in count(1 + seed % SHARES, SHARES):
            servers = Servers(seed // SHARES)
            is_over = SCENARIOS[scenario](servers)
            servers.countdown, servers.fault = messages, partial(getattr(servers, fault), victim)
            try:
                if victim not in servers.servers or not survives(servers, is_over):
                    break
            except AssertionError as error:
                error.add_note(f"seed {seed}: {fault} {victim} after message {messages}")
                raise
