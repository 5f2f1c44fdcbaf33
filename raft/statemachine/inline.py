"""A replicated state machine that runs its application's tasks on the driver's thread."""

from __future__ import annotations

from typing import Any

from raft.statemachine.applier import Application, Applier
from raft.statemachine.machine import ReplicatedStateMachine
from raft.statemachine.outputs import Apply, Output, Query, Restore, TakeSnapshot

_TASKS = frozenset({Apply, Query, TakeSnapshot, Restore})


class InlineStateMachine(ReplicatedStateMachine):
    """A `ReplicatedStateMachine` whose `poll` runs every task, so the driver never sees one.

    Use it if commands and snapshots take much less time than an election timeout. Because `poll`
    calls the application, it raises what the application raises, and it can move `next_timeout`.

    Args:
        application: The state; see `Application`.
        arguments: The positional arguments of `ReplicatedStateMachine`.
        options: The keyword arguments of `ReplicatedStateMachine`.

    Attributes:
        applier: Runs the tasks; `applier.application` is the state.
    """

    def __init__(self, application: Application, /, *arguments: Any, **options: Any) -> None:
        self.applier = Applier(application)
        super().__init__(*arguments, **options)

    def poll(self) -> Output | None:
        """Run the pending tasks, and return the oldest other output, or None."""
        while True:
            output: Any = super().poll()
            if type(output) not in _TASKS:
                return output  # type: ignore[no-any-return]
            self.finished(output, self.applier.run(output), self._now)
