"""Wing and Gong's search for a linearization of one key's operations, with Lowe's memoization.

`Search` tries operations one after another, each at a point between its call and its return, until
all returned operations are linearized or no option is left. The search can be paused and resumed,
so that the searches for many keys can share one step limit. A step is one call to `Model.step`.
Each `Search` handles the operations on one key.

A state of the search is called a configuration. A configuration consists of the operations
linearized so far and the resulting model state. The linearized operations are represented as
follows:
- Operations that returned are numbered in return order. `base` is the first such operation that is
  not yet linearized. Bit i of `mask` is set if operation `base + i` is linearized. An operation can
  be linearized next only if its call precedes the return of operation `base`. The size of `mask`
  therefore depends on how many operations overlap a single operation in time.
- Operations that never returned are numbered in call order. `pending` has a bit for each such
  operation that is linearized.

The search skips the following choices, because they cannot lead to a new result:
- a configuration that was already visited, or that equals a visited configuration except that more
  operations that never returned are linearized (more bits in `pending`). As a result, an operation
  that never returned is linearized only if it changes the model state;
- an operation that never returned, if an earlier operation with an equal, hashable input also never
  returned and is not yet linearized;
- all other operations, if a pure operation (`Model.is_pure`) is legal in the current state. A pure
  operation changes no state, so linearizing it first cannot make other operations illegal.

Source: Wing and Gong, "Testing and verifying concurrent objects" (1993); Lowe, "Testing for
linearizability" (2017); Porcupine checker.go (the same loop over a linked list).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, TypeAlias

from kvstore.testing.histories import Operation
from kvstore.testing.models import Model

# The number of longest partial linearizations that are kept for the report.
LONGEST_KEPT: Final = 5

# A value greater than any candidate index. It marks a configuration with nothing left to try.
_NOTHING_ELSE: Final = 1 << 60

# (base, mask, pending, state), as described in the module docstring.
_Configuration: TypeAlias = tuple[int, int, int, Any]

# An operation, and the configuration after it.
_Choice: TypeAlias = tuple[int, _Configuration]


class Timeline:
    """The order of the calls and returns on one key, and the operations in flight at each return.

    Attributes:
        operations: The operations that returned, in return order, followed by the operations that
            never returned, in call order. Pure operations (`Model.is_pure`) that never returned are
            omitted. In this module, an operation's number is its index in this list.
        order: For each operation, its index in the sequence that was passed to the constructor.
        returned: The number of operations that returned.
        calls: For each operation, the position of its call among all calls and returns.
        returns: For each operation that returned, the position of its return.
        pure: For each operation, whether `Model.is_pure` reports that it never changes the state.
        candidates: For each operation that returned, the operations in flight just before its
            return, in call order. The operation itself is included, but operations that never
            returned are not.
        eager: Like `candidates`, but each item contains only the pure operations.
        pending: For each operation that returned, the number of operations that were called before
            its return and never returned.
        twins: One item for each operation that never returned, in call order. An operation's twin
            is the closest earlier operation that has an equal input and also never returned. Each
            item is the twin's index in this list. The item is -1 if there is no twin, or if the
            input is not hashable.

    Complexity: O(n log n + n c) time and O(n c) memory for n operations, of which at most c are
    concurrent.
    """

    def __init__(self, model: Model[Any, Any, Any], operations: Sequence[Operation]) -> None:
        pure = [model.is_pure(each.input, each.output) for each in operations]
        events: list[tuple[float, int, int]] = []
        for number, each in enumerate(operations):
            if each.returned is not None:
                events.append((each.called, 0, number))
                events.append((each.returned, 1, number))
            elif not pure[number]:
                # A read that never returned constrains nothing, so it is omitted.
                events.append((each.called, 0, number))
        events.sort()
        order = [number for _, is_return, number in events if is_return]
        self.returned = len(order)
        order += [
            number
            for _, is_return, number in events
            if not is_return and operations[number].returned is None
        ]
        self.order = order
        self.operations = [operations[number] for number in order]
        self.pure = [pure[number] for number in order]
        self.twins = _twins([each.input for each in self.operations[self.returned :]])
        self.calls = [0] * len(order)
        self.returns = [0] * self.returned
        self.candidates: list[tuple[int, ...]] = []
        self.eager: list[tuple[int, ...]] = []
        self.pending: list[int] = []
        self._sweep(events, {number: rank for rank, number in enumerate(order)})

    def _sweep(self, events: list[tuple[float, int, int]], rank: dict[int, int]) -> None:
        """Iterate once over the calls and returns, tracking the operations in flight."""
        is_open: dict[int, None] = {}
        pending = 0
        for place, (_, is_return, number) in enumerate(events):
            operation = rank[number]
            if is_return:
                self.returns[operation] = place
                self.candidates.append(tuple(is_open))
                self.eager.append(tuple(each for each in is_open if self.pure[each]))
                self.pending.append(pending)
                del is_open[operation]
                continue
            self.calls[operation] = place
            if operation < self.returned:
                is_open[operation] = None
            else:
                pending += 1


def _twins(requests: list[Any]) -> list[int]:
    """Return, for each request, the index of the nearest earlier request that is equal to it.

    The index is -1 if there is no such request, or if the request is not hashable.
    """
    last: dict[Any, int] = {}
    twins = []
    for index, request in enumerate(requests):
        try:
            twins.append(last.get(request, -1))
            last[request] = index
        except TypeError:  # skip an unhashable request; the search is then only slower
            twins.append(-1)
    return twins


class Search:
    """A search for a linearization, which can be paused and resumed.

    Attributes:
        steps: The number of calls to `Model.step` so far.
        legal: Whether the operations are linearizable; None until the search has finished.
        longest: The best partial linearizations so far, as indexes into `timeline.operations`. The
            list keeps the longest of the linearizations that include all operations before the
            index `furthest`. For a linearizable history, the list holds the complete linearization,
            which may omit operations that never returned.
        furthest: The length of the longest prefix of `timeline.operations` that a partial
            linearization has included in full.
        seen: The visited search states. Each dict key is (base, mask, state). All operations before
            the index `base` are linearized, bit i of `mask` is set if operation `base + i` is
            linearized, and `state` is the model's state. Each dict value is a list with one bit
            mask per visit. That mask covers only the operations that never returned, and has a bit
            set for each such operation that is linearized.
    """

    def __init__(self, model: Model[Any, Any, Any], operations: Sequence[Operation]) -> None:
        self.timeline = Timeline(model, operations)
        self.steps = 0
        self.legal: bool | None = None if self.timeline.returned else True
        self.longest: list[tuple[int, ...]] = [()]
        self.furthest = 0
        self._step = model.step
        # The current configuration, the number of its candidates that were tried, and the untried
        # operations that never returned.
        self._now: _Configuration = (0, 0, 0, model.initial())
        self._tried = 0
        self._spares: list[_Choice] | None = None
        self.seen: dict[tuple[int, int, Any], list[int]] = {(0, 0, self._now[3]): [0]}
        # The path to the current configuration. Each element holds `_now`, `_tried` and `_spares`
        # of an earlier configuration, and the operation that was chosen there.
        self._path: list[tuple[_Configuration, int, list[_Choice] | None, int]] = []

    def run(self, steps: int) -> None:
        """Continue the search, and pause after at least `steps` more calls of `Model.step`."""
        until = self.steps + steps
        while self.legal is None:
            if self.steps >= until:
                self._note_longest()
                return
            if (choice := self._choose()) is not None:
                operation, after = choice
                self._path.append((self._now, self._tried, self._spares, operation))
                self._now, self._tried, self._spares = after, 0, None
                if after[0] == self.timeline.returned:
                    self.legal = True
                    self._note_longest()
                continue
            self._note_longest()
            if not self._path:
                self.legal = False
                return
            self._now, self._tried, self._spares, _ = self._path.pop()

    def _choose(self) -> _Choice | None:
        """Return the next operation to linearize and its search state, or None to backtrack."""
        if not self._tried and (number := self._legal_pure()) is not None:
            self._tried, self._spares = _NOTHING_ELSE, []
            after = self._placed(number, self._now[3])
            return (number, after) if self._is_new(after) else None
        return self._next_returned() or self._next_pending()

    def _legal_pure(self) -> int | None:
        """Return the index of a pure operation that can be linearized next, or None.

        A pure operation, such as a read, does not change the model's state; see `Model.is_pure`.
        """
        base, mask, _, state = self._now
        for number in self.timeline.eager[base]:
            if mask >> (number - base) & 1:
                continue
            each = self.timeline.operations[number]
            self.steps += 1
            if self._step(state, each.input, each.output)[0]:
                return number
        return None

    def _next_returned(self) -> _Choice | None:
        """Return the next legal operation that returned, and its unvisited state; or None."""
        timeline = self.timeline
        base, mask, _, state = self._now
        candidates = timeline.candidates[base]
        while self._tried < len(candidates):
            number = candidates[self._tried]
            self._tried += 1
            # A pure operation would already have been linearized if it were legal.
            if mask >> (number - base) & 1 or timeline.pure[number]:
                continue
            each = timeline.operations[number]
            self.steps += 1
            legal, following = self._step(state, each.input, each.output)
            if legal and self._is_new(after := self._placed(number, following)):
                return number, after
        return None

    def _next_pending(self) -> _Choice | None:
        """Return the next legal operation that never returned, and its unvisited state; or None."""
        if self._spares is None:
            self._spares = self._all_pending()
        return self._spares.pop() if self._spares else None

    def _all_pending(self) -> list[_Choice]:
        """Return the search's next choices among the operations that never returned.

        This method marks every choice's state as visited (adds the state to `seen`) before the
        search explores any choice. The search can then skip more states. For example, suppose that
        writes A and B never returned, and that B overwrites A. The state after B alone is then
        already in `seen` when the search continues from A, so the search skips "A, then B". If the
        choices were added one at a time, the search could visit every subset of such writes.
        """
        timeline = self.timeline
        base, mask, pending, state = self._now
        found: list[_Choice] = []
        for place in range(timeline.pending[base]):
            twin = timeline.twins[place]
            if pending >> place & 1 or (twin >= 0 and not pending >> twin & 1):
                continue
            each = timeline.operations[timeline.returned + place]
            self.steps += 1
            legal, following = self._step(state, each.input, each.output)
            after = (base, mask, pending | 1 << place, following)
            if legal and self._is_new(after):
                found.append((timeline.returned + place, after))
        found.reverse()
        return found

    def _placed(self, number: int, state: Any) -> _Configuration:
        """Return the search state that results from linearizing operation `number`."""
        base, mask, pending, _ = self._now
        mask |= 1 << (number - base)
        while mask & 1:
            mask >>= 1
            base += 1
        return base, mask, pending, state

    def _is_new(self, configuration: _Configuration) -> bool:
        """Return whether a search state still needs to be explored; if so, record it as visited."""
        base, mask, pending, state = configuration
        known = self.seen.get((base, mask, state))
        if known is None:
            self.seen[base, mask, state] = [pending]
            return True
        for other in known:
            if other & pending == other:
                return False
        known.append(pending)
        return True

    def _note_longest(self) -> None:
        """Add the current partial linearization to `longest`, unless a better one is known."""
        here = (self._now[0], len(self._path))
        if here < (self.furthest, len(self.longest[0])):
            return
        if here > (self.furthest, len(self.longest[0])):
            self.longest = []
            self.furthest = here[0]
        way = tuple(operation for _, _, _, operation in self._path)
        if len(self.longest) < LONGEST_KEPT and way not in self.longest:
            self.longest.append(way)
