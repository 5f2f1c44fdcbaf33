"""The search for a linearization of one part: Wing and Gong's, with Lowe's memoization.

`Search` tries operations one after another, each at a point between its call and its return, until
all returned operations are linearized or no option is left. It can pause after any number of steps,
so that many parts can share one budget. It handles one part, and knows nothing of keys or reports.

A configuration (the operations linearized so far, and the resulting state) is represented as
follows:
- Operations that returned are numbered in order of their returns. `base` is the first of them
  that is not linearized; nothing whose call comes after that return can be next. `mask` has a bit
  for each linearized one beyond it, counted from `base`, so it stays as small as the number of
  clients however long the history is.
- Operations that never returned are numbered in order of their calls; `pending` has their bits.

The search skips the following, because of Lowe's memoization or because they cannot help:
- a configuration that was seen before, or that differs from a seen one only by having used more
  operations that never returned (so such an operation is never used if it changes nothing);
- the later of two equal operations that never returned, while the earlier is not placed;
- every other operation while a pure operation (`Model.is_pure`) is legal. A pure operation
  changes no state, so linearizing it first cannot make the other operations illegal.

Source: Wing and Gong, "Testing and verifying concurrent objects" (1993); Lowe, "Testing for
linearizability" (2017), section 4; Porcupine checker.go (the same loop over a linked list).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, TypeAlias

from kvstore.testing.histories import Operation
from kvstore.testing.models import Model

# How many of the longest partial linearizations are kept for the report.
LONGEST_KEPT: Final = 5

# Greater than every index of a candidate: this configuration has nothing else to try.
_NOTHING_ELSE: Final = 1 << 60

# base, mask, pending and state, as above.
_Configuration: TypeAlias = tuple[int, int, int, Any]

# An operation, and the configuration after it.
_Choice: TypeAlias = tuple[int, _Configuration]


class Timeline:
    """The order of calls and returns in one part, and which operations may be next at each return.

    Attributes:
        operations: The operations that returned, in order of return, then the others, in order of
            call. An operation's number in this module is its index in this list.
        order: For each operation, its index in the original history.
        returned: How many of them returned.
        calls: For each operation, the position of its call among all calls and returns.
        returns: For each operation that returned, the position of its return.
        pure: For each operation, whether it leaves every state as it is.
        candidates: For each operation that returned, the operations in flight just before its
            return, itself included, in order of calls.
        eager: The pure ones of `candidates`.
        pending: For each operation that returned, how many of those that never returned were
            called before its return.
        twins: For each operation that never returned, the index among such operations of the
            previous one with an equal input, or -1.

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
                # A read that never returned proves nothing, and is left out.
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
        """Walk over calls and returns once, keeping the open operations."""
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
    """Return for each request the index of the last equal one before it, or -1."""
    last: dict[Any, int] = {}
    twins = []
    for index, request in enumerate(requests):
        try:
            twins.append(last.get(request, -1))
            last[request] = index
        except TypeError:  # not hashable: equal states are not found, which costs time only
            twins.append(-1)
    return twins


class Search:
    """One search, which can be run in pieces.

    Attributes:
        timeline: The calls and returns to search.
        steps: Steps of the model so far.
        legal: True or False once the search has finished, None before.
        longest: The longest partial linearizations so far, as numbers of operations; for a legal
            history the complete one (perhaps without some operations that never returned).
        furthest: The greatest `base` of any of them: its return is where the search is stuck.
        seen: The states reached, by (base, mask, state), with the smallest sets of `pending`.
    """

    def __init__(self, model: Model[Any, Any, Any], operations: Sequence[Operation]) -> None:
        self.timeline = Timeline(model, operations)
        self.steps = 0
        self.legal: bool | None = None if self.timeline.returned else True
        self.longest: list[tuple[int, ...]] = [()]
        self.furthest = 0
        self._step = model.step
        # The current configuration, how many of its candidates were tried, and which operations
        # that never returned are still to be tried.
        self._now: _Configuration = (0, 0, 0, model.initial())
        self._tried = 0
        self._spares: list[_Choice] | None = None
        self.seen: dict[tuple[int, int, Any], list[int]] = {(0, 0, self._now[3]): [0]}
        # The path to it: the same three for each configuration before, and the candidate chosen
        # there.
        self._path: list[tuple[_Configuration, int, list[_Choice] | None, int]] = []

    def run(self, steps: int) -> None:
        """Run `steps` steps of the model and a few more, or fewer if the search ends."""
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
        """Return the next operation to place here, with the configuration after it, or None."""
        if not self._tried and (number := self._legal_pure()) is not None:
            self._tried, self._spares = _NOTHING_ELSE, []
            after = self._placed(number, self._now[3])
            return (number, after) if self._is_new(after) else None
        return self._next_returned() or self._next_pending()

    def _legal_pure(self) -> int | None:
        """Return a pure operation that is legal here, if there is one."""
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
        """Return the next operation that returned, with the configuration after it, or None."""
        timeline = self.timeline
        base, mask, _, state = self._now
        candidates = timeline.candidates[base]
        while self._tried < len(candidates):
            number = candidates[self._tried]
            self._tried += 1
            # An operation that changes nothing would have been placed already if it were legal.
            if mask >> (number - base) & 1 or timeline.pure[number]:
                continue
            each = timeline.operations[number]
            self.steps += 1
            legal, following = self._step(state, each.input, each.output)
            if legal and self._is_new(after := self._placed(number, following)):
                return number, after
        return None

    def _next_pending(self) -> _Choice | None:
        """Return the next operation that never returned, as `_next_returned` does."""
        if self._spares is None:
            self._spares = self._all_pending()
        return self._spares.pop() if self._spares else None

    def _all_pending(self) -> list[_Choice]:
        """Return each legal operation that never returned, as `_next_pending`, the first one last.

        All are added to `seen` before the search continues from any. Otherwise {1}, {1, 2} and
        {1, 2, 3} would be tried before {2} and {3}, which make the larger ones needless, and so
        with every subset.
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
        """Return the configuration after an operation that returned, in canonical form."""
        base, mask, pending, _ = self._now
        mask |= 1 << (number - base)
        while mask & 1:
            mask >>= 1
            base += 1
        return base, mask, pending, state

    def _is_new(self, configuration: _Configuration) -> bool:
        """Return whether a configuration has to be tried, and remember it."""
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
        """Keep the current path if no path went further, up to a few of equal length."""
        here = (self._now[0], len(self._path))
        if here < (self.furthest, len(self.longest[0])):
            return
        if here > (self.furthest, len(self.longest[0])):
            self.longest = []
            self.furthest = here[0]
        way = tuple(operation for _, _, _, operation in self._path)
        if len(self.longest) < LONGEST_KEPT and way not in self.longest:
            self.longest.append(way)
