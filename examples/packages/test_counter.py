"""How to test a custom service. This test of `counter.py` takes about 15 seconds.

    pip install '.[test-toolkit]' && python -m pytest examples/packages/test_counter.py

Servers run in virtual time, and Hypothesis chooses the calls and the faults. The test detects lost
writes, stale reads, incomplete snapshots and missing fsyncs.
Hypothesis shrinks each failure to a few reproducible steps. To replay those steps in a browser, put
the test body inside `with shoal.visualise.filmed(cluster, "failure.html"):`.

Simulated servers share one process, so `check_determinism` compares real ones.
"""

from __future__ import annotations

from random import Random
from typing import Any

from counter import Tally
from hypothesis import given
from hypothesis import strategies as st

from kvstore.testing import UNKNOWN, Model, Operation, Verdict, check
from raft.testing import Cluster, check_crashes
from raft.testing.strategies import calls, fast_settings, play, scenarios
from raft.wal import WalStorage
from shoal.testing import check_determinism

AMOUNTS = st.integers(1, 9).map(lambda amount: b"%d" % amount)


class OneServer(Model[int, Any, Any]):
    """The sequential model: the service on a single server, with one call at a time."""

    def initial(self) -> int:
        """Return the total before the first call."""
        return 0

    def step(self, state: int, request: Any, output: Any) -> tuple[bool, int]:
        """Return whether `output` is a valid result, and the new total; reads add nothing."""
        total = state + int(request.args[0] or 0)
        return output in (b"%d" % total, UNKNOWN), total


@fast_settings()
@given(scenarios(calls("submit", AMOUNTS), calls("query", st.just(b""))))
def test_my_service(scenario: Any) -> None:
    """The clients' history is linearizable under any faults."""
    cluster = Cluster(Tally, seed=1)
    history = [Operation(*asked) for asked in play(scenario, cluster)]
    report = check(OneServer(), history, allow_empty=True)
    assert report.verdict is Verdict.LEGAL, report


def test_my_application() -> None:
    """Results do not depend on the hash seed, the clock, the time zone or a restart."""
    check_determinism(Tally, [b"1", b"5", b"five"], queries=[b""])


def test_my_storage() -> None:
    """Synced data survives a host crash at any point."""
    check_crashes(lambda disk: WalStorage(disk, log_id=bytes(16)), Random(1), lives=200)
