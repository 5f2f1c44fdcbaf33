"""The simulator follows a recovery with `unsafe_force_configuration`."""

import pytest

from raft import AddVoter, Configuration, Entries, Entry
from raft.testing import Cluster, InvariantBroken
from raft.testing.strategies import play

ALONE = Configuration(voters=["n3"])


def after_the_loss(*, is_cut_off, **options):
    """Return a cluster whose only survivor is n3. If it was cut off, it lacks two commands."""
    cluster = Cluster(seed=1, **options)
    cluster.start(3)
    cluster.elect("n1")
    cluster.propose(b"kept")
    cluster.run(1.0)
    cluster.partition(["n3"] if is_cut_off else [])
    cluster.elect("n2")
    cluster.propose(b"late", b"later")
    if is_cut_off:
        cluster.run(0.1)
        cluster.compact("n2")
        cluster.read("n2")
        cluster.run(0.1)
    else:
        log_id = cluster.propose(b"last")[0]
        cluster.cut("n2", "n3")  # The entries are in flight, but their commit index will not be.
        cluster.run_until(lambda: cluster.committed(log_id), 1.0)
    cluster.crash("n1")
    cluster.crash("n2")
    cluster.run(0.1)
    return cluster


@pytest.mark.parametrize("check", [True, False])
def test_entries_that_only_the_failed_servers_had_are_lost(check):
    cluster = after_the_loss(is_cut_off=True, check=check)

    cluster.call("n3", "unsafe_force_configuration", ALONE)
    cluster.elect("n3")
    cluster.read("n3")
    for command in b"new", b"newer", b"newest":
        cluster.propose(command)
        cluster.run(0.1)
        cluster.compact("n3")
    cluster.change(AddVoter(cluster.add("n4")))
    play([], cluster)

    assert cluster.application("n3").recent == [b"kept", b"new", b"newer", b"newest"]
    assert cluster.application("n4").count == 4
    assert cluster.machine("n1").last_index == cluster.machine("n2").last_index == 0


def test_the_survivors_log_is_committed_and_still_checked():
    cluster = after_the_loss(is_cut_off=False)
    survivor = cluster.machine("n3")
    assert survivor.commit_index < cluster.invariants.commit == survivor.last_index

    forced = cluster.call("n3", "unsafe_force_configuration", ALONE)
    cluster.run(0.1)

    assert cluster.application("n3").recent == [b"kept", b"late", b"later", b"last"]
    assert cluster.committed(forced)
    with pytest.raises(InvariantBroken, match="not the committed entry"):
        cluster.invariants.applied("n3", Entries.of([Entry(9, survivor.commit_index + 1, b"")]))


def test_a_refused_call_empties_no_disk():
    cluster = after_the_loss(is_cut_off=True)

    with pytest.raises(ValueError, match="must be a voter"):
        cluster.call("n3", "unsafe_force_configuration", Configuration(voters=["n1"]))

    assert cluster.disks["n1"].last_index
