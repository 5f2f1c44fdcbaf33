"""Messages, outputs and hard states are values: compared and printed by their fields."""

from __future__ import annotations

import pickle
from copy import deepcopy

import attrs

from raft import EntriesCommitted, HardState, Persist, SendMessage
from raft.entries import NO_ENTRIES
from raft.messages import KINDS, AppendEntries, Heartbeat, HeartbeatResponse, TimeoutNow
from raft.server.server import HANDLERS
from tests.raft.vocabulary import entries


def test_every_kind_of_message_has_an_effect() -> None:
    assert HANDLERS.keys() == set(KINDS)


def test_messages_are_compared_by_kind_and_fields() -> None:
    assert Heartbeat("a", "b", 1, 2) == Heartbeat("a", "b", 1, 2)
    assert Heartbeat("a", "b", 1, 2) != Heartbeat("a", "b", 1, 3)
    ends: list[object] = [TimeoutNow("a", "b", 1), HeartbeatResponse("a", "b", 1)]
    assert ends[0] != ends[1]


def test_messages_and_outputs_can_be_copied_and_pickled() -> None:
    for value in (Heartbeat("a", "b", 1, 2), Persist(1, HardState(1, "a"), entries(1))):
        assert deepcopy(value) == value
        assert pickle.loads(pickle.dumps(value)) == value


def test_attrs_functions_take_messages_and_outputs() -> None:
    for value in (Heartbeat("a", "b", 1, 2), HeartbeatResponse("a", "b", 1)):
        assert attrs.evolve(value, term=3).term == 3  # type: ignore[misc]  # mypy sees the source
        assert attrs.asdict(value)["source"] == "b"
    assert attrs.fields_dict(Persist).keys() == set(Persist.__match_args__)


def test_messages_print_their_fields() -> None:
    assert repr(HeartbeatResponse("a", "b", 1, 7)) == (
        "HeartbeatResponse(to='a', source='b', term=1, round=7, regressed=False, priority=0)"
    )


def test_an_append_without_entries_is_a_probe() -> None:
    assert AppendEntries("a", "b", 1, 2, 1).entries is NO_ENTRIES


def test_outputs_are_compared_by_value() -> None:
    message = TimeoutNow("a", "b", 1)
    assert SendMessage(message) == SendMessage(TimeoutNow("a", "b", 1))
    assert SendMessage(message).to == "a"
    assert EntriesCommitted(entries(1)) == EntriesCommitted(entries(1))
    assert EntriesCommitted(entries(1)) != entries(1)
    assert Persist(1, HardState(), entries(1)) == Persist(1, HardState(), entries(1))
    assert Persist(1, HardState(), entries(1)) != Persist(2, HardState(), entries(1))
    assert repr(Persist(1, HardState(), entries(1), truncate_from=4)).endswith(
        "truncate_from=4, chunks=(), obsolete_files=())"
    )


def test_hard_states_are_values() -> None:
    assert HardState(1, "a", 2) == HardState(1, "a", 2)
    assert HardState(1, "a", 2) != HardState(1, "a", 2, regressed=True)
    assert repr(HardState(1, "a", 2, regressed=True)) == (
        "HardState(term=1, voted_for='a', commit=2, regressed=True)"
    )
