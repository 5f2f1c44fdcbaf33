"""Configuration changes as values and as entry payloads."""

from __future__ import annotations

import pytest
from hypothesis import strategies as st

from raft.errors import RaftError
from raft.membership.changes import (
    CONTEXT_BYTES_MAX,
    ID_BYTES_MAX,
    MEMBERS_MAX,
    AddLearner,
    AddVoter,
    AddWitness,
    Change,
    ChangeRefusal,
    ChangeRefused,
    DemoteVoter,
    PromoteLearner,
    RemoveMember,
    Transition,
    check_id,
)

KINDS = (AddVoter, AddLearner, AddWitness, RemoveMember, PromoteLearner, DemoteVoter)

singles = st.builds(
    lambda kind, server: kind(server), st.sampled_from(KINDS), st.sampled_from(["a", "é"])
)
changes = st.builds(
    Change, st.lists(singles, max_size=4), st.sampled_from(Transition), st.binary(max_size=8)
)


# --- ids


@pytest.mark.parametrize("server", ["n1", "x" * ID_BYTES_MAX, "Zürich", "\x00"])
def test_any_short_text_is_an_id(server: str) -> None:
    assert check_id(server) == server


@pytest.mark.parametrize("server", ["", "x" * (ID_BYTES_MAX + 1), "é" * 128, "\ud800"])
def test_an_invalid_server_id_is_rejected(server: str) -> None:
    with pytest.raises(ValueError, match=r"a server ID must have 1 to 255 bytes|surrogates"):
        check_id(server)


def test_a_number_is_not_a_valid_id() -> None:
    with pytest.raises(TypeError, match="a server ID must be a string, such as 'n1', not int"):
        AddVoter(1)  # type: ignore[arg-type] # the mistake under test


# --- changes


def test_no_single_change_leaves_a_joint_configuration() -> None:
    change = Change.leave_joint()

    assert change.leaves_joint
    assert not change.enters_joint


def test_a_change_with_a_context_can_leave_a_joint_configuration() -> None:
    assert Change(context=b"why").leaves_joint


@pytest.mark.parametrize("transition", [Transition.IMPLICIT, Transition.EXPLICIT])
def test_a_joint_configuration_can_be_asked_for(transition: Transition) -> None:
    for change in (Change((), transition), Change([AddVoter("n1")], transition)):
        assert change.enters_joint
        assert not change.leaves_joint


def test_one_single_change_is_simple_and_two_are_joint() -> None:
    assert not Change([AddVoter("n1")]).enters_joint
    assert Change([AddVoter("n1"), RemoveMember("n2")]).enters_joint


def test_an_element_that_is_not_a_single_change_is_rejected() -> None:
    with pytest.raises(TypeError, match=r"must be a single change, such as .* not str"):
        Change(["n1"])  # type: ignore[list-item] # the mistake under test


def test_too_many_single_changes_are_refused() -> None:
    with pytest.raises(ValueError, match="at most 1024 single changes, not 1025"):
        Change([AddVoter("n1")] * (MEMBERS_MAX + 1))


def test_a_context_is_bounded() -> None:
    assert Change(context=bytes(CONTEXT_BYTES_MAX))
    with pytest.raises(ValueError, match="context must have at most 65536 bytes"):
        Change(context=bytes(CONTEXT_BYTES_MAX + 1))


def test_a_rejected_change_names_the_violated_rule_in_its_message() -> None:
    refused = ChangeRefused(ChangeRefusal.ALL_REMOVED)

    assert isinstance(refused, RaftError)
    assert refused.refusal is ChangeRefusal.ALL_REMOVED
    assert str(refused) == "removed all voters"
