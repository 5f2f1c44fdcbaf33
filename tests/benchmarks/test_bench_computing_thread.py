"""`bench_computing_thread` prints its rows, and notices puts that change nothing."""

import sys

import pytest

import shoal
from tests.benchmarks import bench_computing_thread as bench

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_each_switch_interval_has_a_row(capsys):
    bench.main([sys.executable, "--rounds", "1", "--seconds", "0.2"])

    rows = capsys.readouterr().out.splitlines()[2:]
    assert len(rows) == (3 if bench.has_gil() else 2)
    assert all(row.count(" to ") == len(bench.COLUMNS) for row in rows)


def test_puts_that_the_store_skips_fail_the_run(tmp_path, monkeypatch):
    def repeating(store, key, value, **options):
        return put(store, "key/0", b"", **options)

    put = shoal.DriverCoordinator.put
    monkeypatch.setattr(shoal.DriverCoordinator, "put", repeating)
    with pytest.raises(AssertionError, match="puts, but"):
        bench.measure(tmp_path, 0.5, None)
