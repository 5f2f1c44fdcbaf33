"""A follower process catches up with a SQLite database that it never holds in memory."""

import pytest

from tests.benchmarks.raft_scale import catch_up


@pytest.mark.slow
@pytest.mark.real_time
def test_no_process_grows_to_the_size_of_the_database(tmp_path):
    leader, follower = catch_up(tmp_path, 96, timeout=120.0)

    assert (follower["checksum"], follower["installed"]) == (leader["checksum"], 1)
    assert max(leader["peak MiB"], follower["peak MiB"]) < 96 <= follower["database MiB"]
