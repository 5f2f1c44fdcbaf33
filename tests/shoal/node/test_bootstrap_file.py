"""A server's bootstrap state, on the simulated disk that crash-tests the log."""

from __future__ import annotations

from random import Random

import pytest

from raft.testing import DiskStopped, SimulatedDisk
from shoal.node.cluster.bootstrap import BootstrapState, Promise
from shoal.node.server.bootstrap_file import BootstrapFile

LOG = bytes(range(16))


@pytest.mark.slow
@pytest.mark.parametrize("sector", [4, 512])
def test_the_bootstrap_state_survives_any_crash(sector: int) -> None:
    for seed in range(300):
        rng = Random(seed)
        disk = SimulatedDisk(rng, sector)
        written = begun = BootstrapState("n1.000102030405")
        for ballot in range(1, 8):
            disk.stop_at = disk.operations + rng.randint(0, 12)
            try:
                file = BootstrapFile(disk, "n1", LOG)
                assert file.memory in (written, begun), f"seed {seed}"
                while True:
                    written = file.memory
                    begun = BootstrapState(
                        written.id, (*written.promises, Promise(ballot, ("n1",)))
                    )
                    file.write(begun)
            except DiskStopped:
                disk.crash()


def test_a_server_that_lost_its_log_gets_a_new_id() -> None:
    disk = SimulatedDisk(Random(1))
    BootstrapFile(disk, "n1", LOG).write(BootstrapState("n1.000102030405", cluster="c1"))
    assert BootstrapFile(disk, "n1", LOG).memory.cluster == "c1"

    assert BootstrapFile(disk, "n1", bytes(16)).memory == BootstrapState("n1.000000000000")
    assert BootstrapFile(disk, "n1", bytes(16)).memory == BootstrapState("n1.000000000000")
