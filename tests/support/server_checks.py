"""Fixtures that apply to every test that can start a server of the runtime."""

import inspect
import logging
import traceback
from itertools import dropwhile

import pytest

from kvstore.state.state import State
from shoal.runtime.node.state.steps import StepwiseApplier

#: Modules that read the store on behalf of their caller.
INTERMEDIATE = ("kvstore.", "shoal.runtime.node.state.replica.")


def is_read_by_a_server():
    frames = traceback.walk_stack(inspect.currentframe())
    names = (frame.f_globals.get("__name__", "") + "." for frame, _ in frames)
    callers = dropwhile(lambda name: name.startswith("tests."), names)  # wrappers of `finish`
    reader = next(name for name in callers if not name.startswith(INTERMEDIATE))
    return reader.startswith("shoal.") and not reader.startswith("shoal.testing.")


@pytest.fixture(autouse=True)
def restored_log_level():
    """A Consul agent sets the level for its whole process, which later tests share."""
    logger = logging.getLogger("shoal")
    level = logger.level
    yield
    if logger.level != level:
        logger.setLevel(level)


@pytest.fixture(autouse=True)
def forcing_readers(request):
    """Fail if a server completes a large deletion between two of its steps; yield the stacks."""
    paused, stacks = set(), []
    completing, finish = StepwiseApplier._completing, State.finish

    def observed_completing(self):
        steps, state = completing(self), self._replica.store._state
        while True:
            paused.discard(state)
            try:
                next(steps)
            except StopIteration as end:
                return end.value
            paused.add(state)
            yield

    def observed_finish(self):
        if self.backlog is not None and self in paused and is_read_by_a_server():
            stacks.append("".join(traceback.format_stack(limit=12)))
        finish(self)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(StepwiseApplier, "_completing", observed_completing)
        patch.setattr(State, "finish", observed_finish)
        if request.node.get_closest_marker("simulation"):
            patch.setattr(State, "slice_size", 1)
        yield stacks
    assert not stacks, f"a reader has bypassed `Replica.read_gate`:\n{stacks[0]}"
