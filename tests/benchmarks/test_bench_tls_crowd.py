"""`bench_tls_crowd` requires a lasting recovery, and notices wrong counts."""

from itertools import accumulate
from pathlib import Path

import pytest

pytest.importorskip("aiohttp")

from tests.benchmarks import bench_tls_crowd, tls_clients


@pytest.mark.parametrize(
    ("writes", "expected"),
    [
        ([20] * 15, 0),
        ([20] * 14, None),
        ([0] * 7 + [20] * 15, 7),
        ([20] * 10 + [0] * 3 + [20] * 15, 13),
        ([17] * 60, None),
    ],
)
def test_a_recovery_must_last(writes, expected):
    assert bench_tls_crowd.recovery([0, *accumulate(writes)], 100) == expected


@pytest.mark.slow
@pytest.mark.real_time
def test_a_crowd_whose_writes_are_not_stored_fails_the_run(monkeypatch, tmp_path):
    program = Path(tls_clients.__file__).read_text(encoding="utf-8")
    (copy := tmp_path / "tls_clients.py").write_text(program.replace("kv.Increment", "kv.Get"))
    monkeypatch.setattr(tls_clients, "__file__", str(copy))
    monkeypatch.setattr(bench_tls_crowd, "STEADY", 1)

    with pytest.raises(AssertionError, match="4 keys have a wrong count"):
        list(bench_tls_crowd.crowd("Shoal", 4, limit=1))
