"""A slow reference linearizability checker that tries every order of every subset of operations.

It shares only the models with the real checker. A history is linearizable if some order of its
operations is legal sequentially and preserves the order of non-overlapping operations. Operations
that never returned may be included or omitted (Herlihy and Wing 1990).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import combinations, permutations
from typing import Any

from kvstore.testing import Model, Operation

History = Sequence[Operation]


def precedes(one: Operation, other: Operation) -> bool:
    """Whether `one` returned before `other` was called."""
    return one.returned is not None and one.returned < other.called


def orders(operations: History) -> Iterator[tuple[Operation, ...]]:
    """All orders of the operations that respect `precedes`."""
    for order in permutations(operations):
        if not any(precedes(late, early) for early, late in combinations(order, 2)):
            yield order


def subsets(required: History, optional: History) -> Iterator[tuple[Operation, ...]]:
    """All choices of operations that contain the required ones."""
    for count in range(len(optional) + 1):
        for chosen in combinations(optional, count):
            yield (*required, *chosen)


def outcome(model: Model[Any, Any, Any], state: Any, order: History) -> tuple[bool, Any]:
    """Whether an order is legal from a state, and the state after it."""
    for each in order:
        legal, state = model.step(state, each.input, each.output)
        if not legal:
            return False, state
    return True, state


def is_linearizable(model: Model[Any, Any, Any], history: History) -> bool:
    """Apply the definition of linearizability to a history of one key."""
    required = [each for each in history if each.returned is not None]
    optional = [each for each in history if each.returned is None]
    return any(
        outcome(model, model.initial(), order)[0]
        for chosen in subsets(required, optional)
        for order in orders(chosen)
    )


def possible_states(model: Model[Any, Any, Any], history: History, moment: float) -> set[Any]:
    """Every state that the system could have had at `moment`."""
    began = [each for each in history if each.called < moment]
    required = [each for each in began if each.returned is not None and each.returned < moment]
    optional = [each for each in began if each not in required]
    outcomes = (
        outcome(model, model.initial(), order)
        for chosen in subsets(required, optional)
        for order in orders(chosen)
    )
    return {state for legal, state in outcomes if legal}


def is_possible_from(
    model: Model[Any, Any, Any], states: set[Any], history: History, begin: float, end: float
) -> bool:
    """Whether the operations between `begin` and `end` are legal from any of `states`."""
    overlapping = [
        each
        for each in history
        if each.called < end and (each.returned is None or each.returned >= begin)
    ]
    required = [
        each
        for each in overlapping
        if each.called >= begin and each.returned is not None and each.returned <= end
    ]
    optional = [each for each in overlapping if each not in required]
    return any(
        outcome(model, state, order)[0]
        for chosen in subsets(required, optional)
        for order in orders(chosen)
        for state in states
    )
