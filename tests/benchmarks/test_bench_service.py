"""`bench_service` measures writes that change the state, and notices those that do not."""

from itertools import islice

import pytest

import kvstore as kv
from tests.benchmarks import bench_service
from tests.support.source import ROOT

REPEATING_ONE_VALUE = f"""
import sys
sys.path.insert(0, {str(ROOT)!r})
import kvstore
put = kvstore.Put
kvstore.Put = lambda key, _: put(key, b"the same")
"""


def test_each_put_changes_its_key():
    replica, commands, changes = bench_service.workload("kvstore")
    for index, command in enumerate(islice(commands, 1100), 1):
        assert kv.decode_result(replica.apply(index, command, 0.0))

    assert (changes(replica), replica.store.stats.keys) == (1100, 1000)


@pytest.mark.slow
@pytest.mark.real_time
def test_puts_that_the_store_skips_fail_the_run(tmp_path, monkeypatch):
    (tmp_path / "sitecustomize.py").write_text(REPEATING_ONE_VALUE)
    monkeypatch.setattr(bench_service, "CATCH_UP_TIMEOUT", 1)

    with pytest.raises(SystemExit, match="has made 1000 changes for"):
        bench_service.run_cluster("kvstore", [("write", 4, 0.05)], path=tmp_path)
