"""A checker that decides whether a history is linearizable.

`check` splits the history into parts, one for each key that `Model.key` returns. It then searches
for a linearization of each part separately (see `kvstore.testing.search`). The searches take turns
using one shared budget of `Model.step` calls, so an expensive search does not starve the others.
The checker does not read a clock. To set a time limit, pass an `expired` callback to `check`.

>>> from kvstore.testing.histories import Operation
>>> from kvstore.testing.models import Read, Registers, Write
>>> history = [
...     Operation("alice", Write(1), called=0, returned=10, output=None),
...     Operation("bob", Read(), called=2, returned=4, output=1),
...     Operation("bob", Read(), called=5, returned=9, output=None),
... ]
>>> report = check(Registers(), history)
>>> report.verdict
<Verdict.ILLEGAL: 'illegal'>
>>> print(report)
The history is not linearizable.
client bob, read -> None, from 5 to 9, cannot be linearized.
At 5 the state could only be 1. From then on:
  client alice, write(1), from 0 to 10
  client bob, read -> None, from 5 to 9

Source: Wing and Gong (1993); Lowe, "Testing for linearizability" (2017); Horn and Kroening,
"Faster linearizability checking via P-compositionality" (2015); Porcupine.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterable
from typing import Any, Final

from kvstore.testing.histories import UNKNOWN, Operation
from kvstore.testing.models import InputT, Model, OutputT, StateT
from kvstore.testing.reports import Part, Report, Verdict
from kvstore.testing.search import Search
from kvstore.testing.windows import shortest_window

__all__ = ["STEPS_MAX", "Part", "Report", "Verdict", "check"]

STEPS_MAX: Final = 2_000_000
"""The default maximum number of `Model.step` calls in one linearizability check.

A check that reaches this limit takes seconds and uses up to about 500 MB of memory.
"""

# The number of steps that each part gets in the first round, which takes a few milliseconds. The
# number doubles in every round. `expired` is called before each part's turn.
_ROUND_STEPS = 1_000

# Maximum steps for one part in one round, so that `expired` is called several times a second.
_ROUND_STEPS_MAX = 64_000


def check(
    model: Model[StateT, InputT, OutputT],
    history: Iterable[Operation],
    *,
    steps: int = STEPS_MAX,
    expired: Callable[[], bool] = lambda: False,
    find_all: bool = False,
    allow_empty: bool = False,
) -> Report:
    """Check that a history is linearizable with respect to a model, and return a `Report`.

    Unless `find_all` is true, the check stops soon after the first violation. Each key is checked
    separately, and a key whose search is unfinished when the check stops gets the verdict
    `UNDECIDED`.

    Args:
        model: The sequential specification of the system.
        history: The operations, in any order.
        steps: The approximate maximum number of calls to `Model.step`, at least 1. After a
            violation, the search for a shorter counterexample makes further calls, which do not
            count towards this limit. Unless `expired` stops the check, the same history with the
            same limit always produces the same report.
        expired: A callback that is called regularly and stops the check by returning True. To limit
            the time, pass `lambda: time.monotonic() > deadline`.
        find_all: Whether to continue after a violation, until every key has a verdict, the `steps`
            limit is reached, or `expired` returns True.
        allow_empty: Whether to accept a history that has no output to compare with the model, such
            as an empty history. Such a history is linearizable regardless of the system's
            behaviour.

    Raises:
        ValueError: `steps` is not positive; the history has no output to compare and
            `allow_empty` is False; or `Model.validate` rejects the history.
        TypeError: A state or a key of the model is not hashable.

    Complexity: O(n c) calls to `Model.step` for n operations that each overlap at most c other
    operations, provided that the results of reads eliminate most candidate orders. The worst case
    is exponential in c and in the number of operations that never returned.
    """
    if steps <= 0:
        raise ValueError(f"steps must be at least 1, not {steps}")
    # Histories mix request types, so the caller must ensure that the model supports them.
    anything: Model[Any, Any, Any] = model
    parts: dict[Hashable, list[Operation]] = {}
    ordered = sorted(history, key=lambda each: each.called)
    for operation in ordered:
        parts.setdefault(anything.key(operation.input), []).append(operation)
    if not allow_empty:
        _require_output(anything, ordered)
    anything.validate(ordered)
    searches = [Search(model, operations) for operations in parts.values()]
    _run_fairly(searches, steps, expired, find_all=find_all)
    reports = tuple(
        _report(model, key, operations, search)
        for (key, operations), search in zip(parts.items(), searches, strict=True)
    )
    verdicts = {part.verdict for part in reports}
    if Verdict.ILLEGAL in verdicts:
        verdict = Verdict.ILLEGAL
    elif Verdict.UNDECIDED in verdicts:
        verdict = Verdict.UNDECIDED
    else:
        verdict = Verdict.LEGAL
    return Report(verdict, reports, sum(search.steps for search in searches), model)


def _require_output(model: Model[Any, Any, Any], history: list[Operation]) -> None:
    """Raise ValueError unless at least one operation has a known output that the model checks."""
    if not any(each.output is not UNKNOWN and model.checks_output(each.input) for each in history):
        problem = "has no output that the model checks" if history else "is empty"
        raise ValueError(
            f"the history {problem}, so nothing was checked; if that is intended, pass "
            "allow_empty=True"
        )


def _run_fairly(
    searches: list[Search], steps: int, expired: Callable[[], bool], *, find_all: bool
) -> None:
    """Run the linearizability searches round-robin, for at most `steps` steps in total.

    Unless `find_all` is true, stop at a violation. The first round is completed even then, because
    that round is cheap and finishes the short searches.
    """
    turn = _ROUND_STEPS
    left = [search for search in searches if search.legal is None]
    while left:
        for search in left:
            if steps <= 0 or expired():
                return
            before = search.steps
            search.run(min(turn, steps))
            steps -= search.steps - before
            if search.legal is False and turn > _ROUND_STEPS and not find_all:
                return
        if not find_all and any(search.legal is False for search in left):
            return
        left = [search for search in left if search.legal is None]
        turn = min(2 * turn, _ROUND_STEPS_MAX)


def _report(
    model: Model[Any, Any, Any],
    key: Hashable,
    operations: list[Operation],
    search: Search,
) -> Part:
    """Return the result of the linearizability check for the operations on one key."""
    order = search.timeline.order
    linearizations = tuple(tuple(order[number] for number in way) for way in search.longest)
    if search.legal:
        return Part(key, Verdict.LEGAL, tuple(operations), linearizations, None, None)
    stuck = search.timeline.operations[search.furthest]
    if search.legal is None:
        return Part(key, Verdict.UNDECIDED, tuple(operations), linearizations, stuck, None)
    window = shortest_window(model, search)
    return Part(key, Verdict.ILLEGAL, tuple(operations), linearizations, stuck, window)
