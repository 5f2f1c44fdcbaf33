"""The replicated state without Raft. Calls are applied directly as log entries."""

from __future__ import annotations

import pytest

from shoal.runtime.node.state.replica import ANSWER_BYTES_MAX
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import keys, transactions
from tests.runtime.consul.replica import State
from tests.support.consul.state import put


def test_a_key_has_its_own_index_and_a_missing_key_has_the_latest_index() -> None:
    state = State()
    put(state, "a")
    put(state, "b")

    assert state.read(keys.get, "a").index == 1
    assert state.read(keys.get, "none").index == 2
    assert state.read(keys.tree, "none/").index == 2


def test_a_malformed_entry_is_rejected_and_stops_no_server() -> None:
    state = State()

    with pytest.raises(ConsulError, match="internal error: KeyError"):
        state.write(State.write)
    assert put(state, "a") is True


def test_a_lock_needs_a_session() -> None:
    with pytest.raises(ConsulError, match="missing session"):
        put(State(), "a", acquire="")


def test_a_transaction_with_an_oversized_response_reports_that_it_was_applied() -> None:
    state = State()
    for number in range(ANSWER_BYTES_MAX // 500_000 + 1):
        put(state, f"large/{number}", bytes(500_000))
    steps = [
        ["KV", {"Verb": "set", "Key": "a", "Value": b"v"}],
        ["KV", {"Verb": "get-tree", "Key": "large/"}],
    ]

    with pytest.raises(ConsulError, match="the write was applied, but its response is too large"):
        state.write(transactions.run, steps)
    assert state.read(keys.get, "a").value["Value"] == b"v"
