"""`SerfSnapshot` repairs what a crash leaves."""

from serfevents.records import Clock
from serfevents.snapshots.steps import REPLACEMENT_SUFFIX
from shoal.disk import SerfSnapshot


def test_a_torn_line_and_an_unfinished_compaction_are_removed(tmp_path):
    path = tmp_path / "serf"
    path.write_bytes(b"clock: 3\nclock: 4")
    (tmp_path / f"serf{REPLACEMENT_SUFFIX}").write_bytes(b"clock: 1\n")
    snapshot = SerfSnapshot(path)
    assert snapshot.recovered.clock == 3
    for _ in range(2):
        snapshot.append(Clock(5))
    assert path.read_bytes() == b"clock: 3\nclock: 5\n"
    assert list(tmp_path.iterdir()) == [path]
