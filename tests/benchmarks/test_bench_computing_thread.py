"""`bench_computing_thread` notices puts that change nothing."""

import pytest

import shoal
from tests.benchmarks import bench_computing_thread as bench

pytestmark = [pytest.mark.slow, pytest.mark.real_time]


def test_puts_that_the_store_skips_fail_the_run(tmp_path, monkeypatch):
    def repeating(store, key, value, **options):
        return put(store, "key/0", b"", **options)

    put = shoal.DriverCoordinator.put
    monkeypatch.setattr(shoal.DriverCoordinator, "put", repeating)
    with pytest.raises(AssertionError, match="puts, but"):
        bench.measure(tmp_path, 0.5, None)
