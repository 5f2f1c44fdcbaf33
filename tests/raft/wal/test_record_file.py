"""A record file keeps its latest value through crashes and the loss of one copy."""

from itertools import count
from random import Random

import pytest

from raft.testing import DiskStopped, SimulatedDisk
from raft.wal.record_file import RecordFile


@pytest.mark.slow
@pytest.mark.parametrize("sector", [4, 512])
def test_the_value_survives_any_crash(sector):
    for seed in range(300):
        rng, numbers = Random(seed), count()
        disk = SimulatedDisk(rng, sector)
        file, saved, begun = RecordFile(disk, "state"), None, None
        for _ in range(7):
            disk.stop_at = disk.operations + rng.randint(0, 12)
            try:
                loaded = file.load()
                assert loaded in (saved, begun), f"seed {seed}"
                begun = loaded
                while True:
                    saved, begun = begun, b"value %d" % next(numbers)
                    file.save(begun)
            except DiskStopped:
                disk.crash()


@pytest.mark.parametrize("lost", ["state", "state.copy"])
def test_only_load_repairs_a_lost_copy(lost):
    disk = SimulatedDisk(Random(1))
    file = RecordFile(disk, "state")
    file.save(b"first")
    file.save(b"second")
    disk.delete(lost)

    assert (file.peek(), len(disk.names())) == (b"second", 1)
    assert file.load() == b"second"
    assert disk.read("state") == disk.read("state.copy")
