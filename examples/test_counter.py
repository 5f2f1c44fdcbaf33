"""How to test your own service: here that of `counter.py`, in half a minute.

    pip install '.[test]' && python -m pytest examples/test_counter.py

Servers run in virtual time, and Hypothesis chooses the calls and the faults. That finds a lost
write, a stale read, an application that is not deterministic, a snapshot that forgets and a missing
sync, and shrinks each to a few steps that repeat. To watch them, put the body of the test into
`with shoal.visualise.filmed(cluster, "failure.html"):`.
"""

from __future__ import annotations

from random import Random
from typing import Any

from counter import Counter, Tally
from hypothesis import given, settings
from hypothesis import strategies as st

from kvstore.testing import UNKNOWN, Model, Operation, Verdict, check
from raft.statemachine import Applier
from raft.testing import Cluster, check_crashes
from raft.testing.strategies import calls, play, scenarios
from raft.wal import WalStorage

AMOUNTS = st.integers(1, 9).map(lambda amount: b"%d" % amount)


class OneServer(Model[int, Any, Any]):
    """The service on a single server, with one call at a time."""

    def initial(self) -> int:
        """Return the total before the first call."""
        return 0

    def step(self, state: int, request: Any, output: Any) -> tuple[bool, int]:
        """Return whether `output` may answer a call, and the total after it; reads add nothing."""
        total = state + int(request.args[0] or 0)
        return output in (b"%d" % total, UNKNOWN), total


@settings(deadline=None, max_examples=300)
@given(scenarios(calls("submit", AMOUNTS), calls("query", st.just(b""))))
def test_my_service(scenario: Any) -> None:
    """Whatever happens, the clients get the answers that a single server would have given."""
    cluster = Cluster(
        Counter, application=lambda: Applier(Tally()), view=lambda counter: counter.raft, seed=1
    )
    history = [Operation(*asked) for asked in play(scenario, cluster)]
    report = check(OneServer(), history, allow_empty=True)
    assert report.verdict is Verdict.LEGAL, report


def test_my_storage() -> None:
    """Whenever the machine crashes, what was synced is there again."""
    check_crashes(lambda disk: WalStorage(disk, log_id=bytes(16)), Random(1), lives=200)
