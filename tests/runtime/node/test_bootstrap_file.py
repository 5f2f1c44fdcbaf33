"""A server's bootstrap state, on the simulated disk that crash-tests the log."""

from __future__ import annotations

from random import Random

from raft.discovery.bootstrap import BootstrapState
from raft.testing import SimulatedDisk
from shoal.runtime.node.server.bootstrap_file import BootstrapFile

LOG = bytes(range(16))


def test_a_server_that_lost_its_log_gets_a_new_id() -> None:
    disk = SimulatedDisk(Random(1))
    BootstrapFile(disk, "n1", LOG).write(BootstrapState("n1.000102030405", cluster="c1"))
    assert BootstrapFile(disk, "n1", LOG).memory.cluster == "c1"

    assert BootstrapFile(disk, "n1", bytes(16)).memory == BootstrapState("n1.000000000000")
    assert BootstrapFile(disk, "n1", bytes(16)).memory == BootstrapState("n1.000000000000")
