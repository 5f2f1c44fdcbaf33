"""The package's names, some of which load on first use."""

import pytest

import raft.statemachine
from raft.statemachine.applying.applier import Applier


def test_every_public_name_is_listed_and_no_other_is_loaded():
    assert raft.statemachine.Applier is Applier
    assert all(hasattr(raft.statemachine, name) for name in raft.statemachine.__all__)
    assert set(raft.statemachine.__all__) <= set(dir(raft.statemachine))
    with pytest.raises(AttributeError, match="has no attribute 'Checkpoints'"):
        _ = raft.statemachine.Checkpoints
