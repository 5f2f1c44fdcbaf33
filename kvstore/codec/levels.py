"""The feature level that a command needs, as its form and fields declare with `since=`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from kvstore.codec.command_forms import COMMAND_FORMS, OPERATION_FORMS
from kvstore.codec.wire import Form, by_class
from kvstore.commands import Txn
from kvstore.refusals import UNREADABLE, Unsupported

# The highest `Config.operations_max`. Every configuration refuses a larger transaction.
_OPERATIONS_MAX: Final = 1_000_000


class Gate:
    """Refuses a command that the feature level lacks, as a release that cannot decode it does.

    Attributes:
        classes: The command classes that `refusal` may refuse.
    """

    def __init__(
        self, commands: Mapping[int, Form[Any]], operations: Mapping[int, Form[Any]]
    ) -> None:
        self._commands = by_class(commands)
        self._operations = {form.build: form for form in operations.values() if form.newest > 1}
        gated = {form.build for form in commands.values() if form.newest > 1}
        self.classes = frozenset({*gated, Txn} if self._operations else gated)

    def refusal(self, command: object, level: int) -> Unsupported | None:
        """Return the refusal of a command in `classes`, or None if `level` has the command."""
        kind, form = self._commands[type(command)]
        if form.level(command) <= level and (
            type(command) is not Txn or all(each <= level for each in self._levels(command))
        ):
            return None
        return Unsupported(f"command {kind}", UNREADABLE)

    def _levels(self, outermost: Txn) -> Iterator[int]:
        # The transaction is not validated yet, and may contain one transaction many times.
        pending, room = [outermost], _OPERATIONS_MAX
        while pending and room > 0:
            txn = pending.pop()
            for part in (txn.when, txn.then, txn.otherwise):
                for item in part if type(part) is tuple else ():
                    room -= 1
                    if (form := self._operations.get(type(item))) is not None:
                        yield form.level(item)
                    if type(item) is Txn:
                        pending.append(item)


GATE: Final = Gate(COMMAND_FORMS, OPERATION_FORMS)
