"""The result of a linearizability check, as data classes and as readable text.

If a history is not linearizable, `str(report)` names the operation that cannot be linearized and
lists the operations around it. `kvstore.testing.picture` shows a report as HTML.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from enum import Enum
from typing import Any, Final

import attrs

from kvstore.testing.histories import Operation
from kvstore.testing.models import Model
from kvstore.testing.windows import Window

__all__ = ["Part", "Report", "Verdict"]

#: The maximum numbers of parts, operations and states that the text of a report lists.
PARTS_TOLD_MAX: Final = 5
OPERATIONS_TOLD_MAX: Final = 12
STATES_TOLD_MAX: Final = 8

#: Maximum length of the description of an operation or a state.
LENGTH_MAX: Final = 60


class Verdict(Enum):
    """The outcome of a check. Only `LEGAL`, which means linearizable, is truthy."""

    LEGAL = "legal"
    ILLEGAL = "illegal"
    UNDECIDED = "undecided"

    def __bool__(self) -> bool:
        return self is Verdict.LEGAL


@attrs.frozen
class Part:
    """The verdict for the operations on one key.

    A `Part` is truthy only if the key's operations are linearizable.

    Attributes:
        key: The key, as `Model.key` returned it.
        verdict: Whether the operations on this key are linearizable, regardless of other keys.
        operations: The operations on the key, in call order.
        linearizations: If the verdict is `LEGAL` (linearizable), one order in which the operations
            may have taken effect. Operations that never returned may be missing from that order. If
            the verdict is `ILLEGAL` or `UNDECIDED`, up to five of the partial linearizations with
            which the search got furthest in the history. A partial linearization may be empty. Each
            order is a sequence of indexes into `operations`.
        stuck: The operation that the search failed to linearize; None if the verdict is `LEGAL`.
            Of the operations that are missing from `linearizations`, this operation returned first.
        window: If the verdict is `ILLEGAL`, a time interval of the history that shows the
            violation; otherwise None. The interval is the shortest one if `Window.is_shortest` is
            true.
    """

    key: Hashable
    verdict: Verdict
    operations: tuple[Operation, ...]
    linearizations: tuple[tuple[int, ...], ...]
    stuck: Operation | None
    window: Window | None

    def __bool__(self) -> bool:
        return bool(self.verdict)


@attrs.frozen
class Report:
    """The result of a linearizability check; truthy only if the history is linearizable.

    Attributes:
        verdict: ILLEGAL if the check found a violation on any key. Otherwise, UNDECIDED if the
            search for any key is unfinished, and LEGAL if all searches succeeded.
        parts: The result for each key. The keys are ordered by their first operation in the
            history.
        steps: The number of calls to `Model.step` that the check made. The calls that narrow a
            violation down to a time interval (`Part.window`) are not counted.
        model: The model that was used for the check. `str(report)` uses the model to describe
            operations and states.
    """

    verdict: Verdict
    parts: tuple[Part, ...]
    steps: int
    model: Model[Any, Any, Any] = attrs.field(factory=Model, eq=False, repr=False)

    @property
    def illegal(self) -> tuple[Part, ...]:
        """The results for the keys on which the check found a violation."""
        return tuple(part for part in self.parts if part.verdict is Verdict.ILLEGAL)

    def __bool__(self) -> bool:
        return bool(self.verdict)

    def __str__(self) -> str:
        """Format the report as readable text."""
        if self.verdict is Verdict.ILLEGAL:
            return "\n".join(["The history is not linearizable.", *self._violations()])
        count = counted(sum(len(part.operations) for part in self.parts), "operation")
        if self.verdict is Verdict.LEGAL:
            return f"The history is linearizable: {count}."
        return (
            f"The check is inconclusive: {count}, {self._undecided()} undecided after "
            f"{counted(self.steps, 'step')}. More steps may decide it."
        )

    def _undecided(self) -> str:
        """Count the keys with undecided linearizability; return a phrase such as "2 keys"."""
        return counted(sum(part.verdict is Verdict.UNDECIDED for part in self.parts), "key")

    def _violations(self) -> list[str]:
        """Return text lines that describe the first `PARTS_TOLD_MAX` linearizability violations."""
        illegal = self.illegal
        lines = [line for part in illegal[:PARTS_TOLD_MAX] for line in self._violation(part)]
        if len(illegal) > PARTS_TOLD_MAX:
            lines.append(f"and {counted(len(illegal) - PARTS_TOLD_MAX, 'more violation')}")
        if any(part.verdict is Verdict.UNDECIDED for part in self.parts):
            lines.append(f"The check stopped with {self._undecided()} undecided.")
        return lines

    def _violation(self, part: Part) -> list[str]:
        window, stuck = part.window, part.stuck
        assert window is not None
        assert stuck is not None
        key = "" if part.key is None else f"Key {short(repr(part.key))}: "
        states = possible_states(self.model, window.states)
        first, rest = window.operations[:OPERATIONS_TOLD_MAX], len(window.operations)
        lines = [
            f"{key}{self._described(stuck)}, cannot be linearized.",
            f"At {window.begin} the state could only be {states}. From then on:",
            *(f"  {self._described(each)}" for each in first),
        ]
        if rest > OPERATIONS_TOLD_MAX:
            lines.append(f"  and {counted(rest - OPERATIONS_TOLD_MAX, 'more operation')}")
        return lines

    def _described(self, operation: Operation) -> str:
        label = short(self.model.describe_operation(operation.input, operation.output))
        label = label.replace("→", "->")  # for terminals without Unicode
        until = "never returned" if operation.returned is None else f"to {operation.returned}"
        return f"client {short(str(operation.client))}, {label}, from {operation.called} {until}"


def short(text: str, length: int = LENGTH_MAX) -> str:
    """Truncate a string to `length` characters, which include a final "..." if text was cut."""
    return text if len(text) <= length else text[: length - 3] + "..."


def counted(count: int, noun: str) -> str:
    """Return a number with a noun, such as `1 step`, `2 steps`."""
    return f"{count} {noun}" + ("" if count == 1 else "s")


def possible_states(model: Model[Any, Any, Any], states: Sequence[Hashable]) -> str:
    """Format a model's possible states as alternatives, such as `1 or 4`."""
    text = " or ".join(short(model.describe_state(each)) for each in states[:STATES_TOLD_MAX])
    return text + (" or others" if len(states) > STATES_TOLD_MAX else "")
