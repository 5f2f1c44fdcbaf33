"""A state machine that is given `initial_state` although it has a log."""

from random import Random

import pytest

from raft.statemachine import InlineStateMachine, MemoryStorage
from tests.raft.discovery.hosts import Journal


@pytest.mark.parametrize("form", [bytes, lambda data: iter([data[:3], data[3:]])])
def test_a_backup_beside_the_log_of_a_cluster_that_was_never_restored_is_refused(form):
    def start(storage, state):
        options = {"storage": storage, "initial": ["a"], "initial_state": state and form(state)}
        server = InlineStateMachine(Journal(), "a", rng=Random(1), now=0.0, **options)
        server.pump(5.0, print)
        return server

    old, restored = MemoryStorage(), MemoryStorage()
    backup = start(old, b"a snapshot").applier.backup()

    with pytest.raises(ValueError, match="cannot restore `initial_state`"):
        start(old, backup)

    for storage, state in (old, b"a snapshot"), (restored, backup), (restored, backup):
        assert start(storage, state).application.data == b"a snapshot"
