"""Finds the shortest time interval (window) of a history that shows a linearizability violation.

The input of `shortest_window` is a finished search that found no linearization. That search was
exhaustive, so it has visited every state that the system could have been in before the violation.

A window ends at the return of the first operation that cannot be linearized. The window begins at
the latest operation call for which the window still shows the violation. A window shows the
violation if its operations cannot be linearized from any state that was possible when the window
began. An operation that is already in flight when the window begins may have taken effect earlier,
so the operation is optional within the window.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final

import attrs

from kvstore.testing.histories import Operation
from kvstore.testing.models import Model
from kvstore.testing.search import Search, Timeline

# Maximum number of steps in the search for a short window. If the limit is reached, the window
# starts at the beginning of the history. Most windows begin only a few operations before the
# operation that cannot be linearized, and take a few hundred steps to find.
WINDOW_STEPS_MAX: Final = 1_000_000


@attrs.frozen
class Window:
    """A time interval of one key's history that suffices to show a linearizability violation.

    Attributes:
        begin: The start of the window, which is the call time of an operation.
        end: The end of the window, which is the return time of the operation that cannot be
            linearized.
        states: All model states that were possible at `begin`, in the order in which the search
            found them.
        operations: The operations in flight between `begin` and `end`, in order of calls. Pure
            operations (`Model.is_pure`) that never returned are omitted.
        stuck: The operation that cannot be linearized, which returns at `end`.
        is_shortest: Whether this is known to be the shortest window that shows the violation. The
            value is False if the search for a shorter window exceeded `WINDOW_STEPS_MAX` steps. The
            window then starts at the beginning of the history.
    """

    begin: float
    end: float
    states: tuple[Hashable, ...]
    operations: tuple[Operation, ...]
    stuck: Operation
    is_shortest: bool


def shortest_window(model: Model[Any, Any, Any], search: Search) -> Window:
    """Return a short time interval that suffices to show the violation that `search` found.

    The function checks increasingly long intervals of the history, and returns the first interval
    that is not linearizable. This usually takes O(c) checks, where c is the number of concurrent
    operations. If the checks use up `WINDOW_STEPS_MAX` steps in total, the window starts at the
    beginning of the history, and may not be the shortest.
    """
    timeline = search.timeline
    stuck = search.furthest
    reached = _reached(search)
    budget = WINDOW_STEPS_MAX
    starts = sorted(call for call in timeline.calls if call <= timeline.calls[stuck])
    for start in reversed(starts[1:]):
        states = tuple(dict.fromkeys(s for low, high, s in reached if low <= start <= high))
        budget -= len(reached)
        if budget <= 0:
            break
        attempt = Search(_Possible(model, states), _excerpt(timeline, start, stuck))
        attempt.run(budget)
        budget -= attempt.steps
        if attempt.legal is False:
            return _window(timeline, start, stuck, states, is_shortest=True)
    return _window(timeline, starts[0], stuck, (model.initial(),), is_shortest=budget > 0)


def _reached(search: Search) -> list[tuple[int, int, Hashable]]:
    """Return each model state that the linearizability search reached, with its time interval.

    Each item is (first position, last position, state). The system could have been in the state at
    any time between the two positions.

    The calls and returns in `search.timeline` are numbered from 0 in time order. Position n is the
    moment just before the call or return with the number n.
    """
    timeline = search.timeline
    # For each n, the latest call among the first n operations that may have changed the state.
    last_calls = [-1]
    for number in range(timeline.returned):
        call = -1 if timeline.pure[number] else timeline.calls[number]
        last_calls.append(max(last_calls[-1], call))
    reached = []
    for (base, mask, state), spent in search.seen.items():
        last = last_calls[base]
        for number in _bits(mask, base):
            if not timeline.pure[number]:
                last = max(last, timeline.calls[number])
        for pending in spent:
            calls = [timeline.calls[each] for each in _bits(pending, timeline.returned)]
            reached.append((max([last, *calls]) + 1, timeline.returns[base], state))
    return reached


def _bits(mask: int, offset: int) -> list[int]:
    """Return `offset + position` for the position of each set bit in `mask`."""
    return [offset + place for place in range(mask.bit_length()) if mask >> place & 1]


def _overlapping(timeline: Timeline, start: int, stuck: int) -> list[int]:
    """Return the operations that overlap a window of the timeline, in call order."""
    end = timeline.returns[stuck]
    numbers = [
        number
        for number, call in enumerate(timeline.calls)
        if call < end and not (number < timeline.returned and timeline.returns[number] < start)
    ]
    return sorted(numbers, key=lambda number: timeline.calls[number])


def _excerpt(timeline: Timeline, start: int, stuck: int) -> list[Operation]:
    """Return the operations from position `start` until the operation `stuck` returns.

    They are converted for the model `_Possible`, with positions in the timeline as their times.
    """
    end = timeline.returns[stuck]
    excerpt: list[Operation] = []
    for number in _overlapping(timeline, start, stuck):
        each, call = timeline.operations[number], timeline.calls[number]
        is_optional = call < start
        if is_optional and timeline.pure[number]:
            continue
        request = _Request(each.input, each.output, is_optional)
        if number < timeline.returned and timeline.returns[number] <= end:
            excerpt.append(Operation(each.client, request, call, timeline.returns[number]))
        else:
            excerpt.append(Operation(each.client, request, call))
    return excerpt


def _window(
    timeline: Timeline, start: int, stuck: int, states: tuple[Hashable, ...], *, is_shortest: bool
) -> Window:
    """Return the `Window` (an interval of the history) that shows a linearizability violation."""
    numbers = _overlapping(timeline, start, stuck)
    first = next(each for each in numbers if timeline.calls[each] == start)
    last = timeline.operations[stuck]
    assert last.returned is not None
    return Window(
        timeline.operations[first].called,
        last.returned,
        states,
        tuple(timeline.operations[each] for each in numbers),
        last,
        is_shortest,
    )


@attrs.frozen
class _Request:
    """One operation's request and response, as an input for the model `_Possible`.

    The checker examines one time interval (window) of the history. `is_optional` is true if the
    operation may have taken effect before the window began.
    """

    input: Any
    output: Any
    is_optional: bool


class _Possible(Model[frozenset[Any], _Request, Any]):
    """A wrapper for a model whose initial state may be any of several states.

    The wrapper's state is the set of states that the wrapped model could be in.
    """

    def __init__(self, model: Model[Any, Any, Any], states: tuple[Hashable, ...]) -> None:
        self._model = model
        self._states = frozenset(states)

    def initial(self) -> frozenset[Any]:
        """Return the set of states that are possible at the start of the checked time window."""
        return self._states

    def step(
        self,
        state: frozenset[Any],
        request: _Request,
        output: Any,  # noqa: ARG002 - in `request`
    ) -> tuple[bool, frozenset[Any]]:
        """Apply `request` to each possible state, and return (is legal, next possible states).

        The request is legal if the wrapped model accepts the request in at least one state. A
        request with `is_optional` is always legal, because the request may have taken effect before
        the start of the interval that is being checked.
        """
        steps = (self._model.step(each, request.input, request.output) for each in state)
        after = frozenset(following for legal, following in steps if legal)
        if request.is_optional:
            after |= state
        return bool(after), after
