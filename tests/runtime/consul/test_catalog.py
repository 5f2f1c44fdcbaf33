"""Catalog, health and session operations on the replicated state, without sockets."""

from __future__ import annotations

from typing import Any

import pytest

from shoal.base.parsing.durations import SECOND
from shoal.runtime.servers.consul.errors import ConsulError
from shoal.runtime.servers.consul.state import catalog, health, keys, members, sessions
from tests.runtime.consul.replica import State
from tests.support.consul.registration import register
from tests.support.consul.state import put

pytestmark = pytest.mark.real_time

SESSION = "11111111-2222-3333-4444-555555555555"


def web(status: str = "passing", **service: Any) -> dict[str, Any]:
    """Return the part of a registration that has a service with a check."""
    check = {"Name": "alive", "ServiceID": "web", "Status": status}
    return {"Service": {"Service": "web", **service}, "Check": check}


def begin(state: State, *arguments: int, node: str = "n1", **more: Any) -> str:
    given: dict[str, Any] = {
        "ID": SESSION,
        "Name": "",
        "Node": node,
        "TTL": "",
        "Behavior": "",
        "LockDelay": 0,
    }
    given |= {"NodeChecks": [], "ServiceChecks": None, "LockDelay": 0}
    state.write(sessions.create, given | more, *arguments)
    return SESSION


def test_a_service_change_advances_only_that_services_index() -> None:
    state = State()
    register(state, "n1", **web())
    register(state, "n2", Service={"Service": "db"})

    before = state.read(health.service, "web", [], {}, "").index
    register(state, "n2", Service={"Service": "db", "Port": 1})

    assert state.read(health.service, "web", [], {}, "").index == before
    assert state.read(health.service, "db", [], {}, "").index == state.index


def test_the_same_registration_again_changes_nothing() -> None:
    state = State()
    register(state, "n1", **web(Port=80))
    before = state.read(catalog.service, "web", [], {}, "")
    register(state, "n1", **web(Port=80))

    after = state.read(catalog.service, "web", [], {}, "")
    assert (after.value, after.index) == (before.value, before.index)


def test_removing_a_service_wakes_its_blocking_queries() -> None:
    state = State()
    register(state, "n1", **web())
    state.write(catalog.deregister, "n1", "web", "")

    found = state.read(health.service, "web", [], {}, "")
    assert (found.value, found.index) == ([], state.index)


def test_a_check_for_an_unknown_service_changes_nothing() -> None:
    state = State()
    with pytest.raises(ConsulError, match="Missing service registration"):
        register(state, "n1", Check={"Name": "c", "ServiceID": "ghost"})

    assert state.read(catalog.nodes, {}, "").value == []


@pytest.mark.parametrize(
    "service", [{"Service": "x" * 70_000}, {"Service": "web", "Meta": {"k": "x" * 600_000}}]
)
def test_an_oversized_registration_is_rejected(service: dict[str, Any]) -> None:
    state = State()

    with pytest.raises(ConsulError, match=r"raft apply failed: .* the limit is"):
        register(state, "n1", Service=service)
    assert state.read(catalog.nodes, {}, "").value == []


def test_tags_and_metadata_filter_the_results() -> None:
    state = State()
    register(state, "n1", NodeMeta={"rack": "1"}, Service={"Service": "web", "Tags": ["A", "b"]})
    register(state, "n2", NodeMeta={"rack": "2"}, Service={"Service": "web", "Tags": ["a"]})

    def found(tags: list[str], meta: dict[str, str]) -> list[str]:
        told = state.read(catalog.service, "web", tags, meta, "").value
        return [each["Node"] for each in told]

    assert found(["a"], {}) == ["n1", "n2"]
    assert found(["a", "B"], {}) == ["n1"]
    assert found([], {"rack": "2"}) == ["n2"]


def test_deleting_a_node_deletes_its_dependent_records() -> None:
    state = State()
    register(state, "n1", **web())
    begin(state)
    put(state, "lock", acquire=SESSION)
    state.write(catalog.deregister, "n1", "", "")

    assert state.read(catalog.services, {}).value == {}
    assert state.read(health.status, "any", {}, "").value == []
    assert state.read(sessions.info, SESSION).value == []
    assert "Session" not in state.read(keys.get, "lock").value


def test_a_replaced_host_rejoins_under_another_name() -> None:
    state = State()
    old, new = (f"{digit}1111111-2222-3333-4444-555555555555" for digit in "ab")
    register(state, "n1", ID=old)
    register(state, "n1", ID=new, Service={"Service": "web"})
    register(state, "n2", ID=old)

    found = state.read(catalog.nodes, {}, "").value
    assert [(each["Node"], each["ID"]) for each in found] == [("n1", new), ("n2", old)]
    assert state.read(catalog.services, {}).value == {"web": []}


def test_a_session_ends_with_its_node_regardless_of_the_names_case() -> None:
    state = State()
    register(state, "Node1")
    begin(state, node="node1")
    register(state, "NODE1")
    state.write(catalog.deregister, "node1", "", "")

    assert state.read(sessions.info, SESSION).value == []


def test_a_session_ends_when_one_of_its_checks_fails() -> None:
    state = State()
    register(state, "n1", **web())
    begin(state, NodeChecks=["alive"])
    put(state, "lock", acquire=SESSION)
    register(state, "n1", **web("critical"))

    assert state.read(sessions.info, SESSION).value == []
    assert put(state, "free", acquire=None) is True


def test_an_oversized_session_is_not_created() -> None:
    state = State()
    register(state, "n1", **web())
    large = [{"ID": "alive", "Namespace": "x" * 600_000}]

    with pytest.raises(ConsulError, match="the limit is"):
        begin(state, ServiceChecks=large)
    assert begin(state) == SESSION  # the id is free


def test_a_session_may_delete_what_it_holds() -> None:
    state = State()
    register(state, "n1")
    begin(state, Behavior="delete")
    put(state, "lock", acquire=SESSION)
    state.write(sessions.destroy, SESSION)

    assert state.read(keys.get, "lock").value is None


def test_a_plain_write_to_a_locked_key_resets_its_lock_index() -> None:
    state = State()
    register(state, "n1")
    begin(state)
    put(state, "lock", b"mine", acquire=SESSION)
    before = state.read(keys.get, "lock").value
    assert before["LockIndex"] == 1
    put(state, "lock", b"mine")

    entry = state.read(keys.get, "lock").value
    assert (entry["LockIndex"], entry["Session"]) == (0, SESSION)
    assert entry["ModifyIndex"] > before["ModifyIndex"]


def test_gossip_status_is_recorded_as_a_node_check() -> None:
    state = State()
    node: dict[str, Any] = {"ID": "", "Node": "n1", "Address": "1.1.1.1", "Datacenter": "dc1"}
    node |= {"TaggedAddresses": None, "Meta": None}
    state.write(members.alive, node, None)
    begin(state, NodeChecks=["serfHealth"])
    state.write(members.failed, "n1")

    told = state.read(health.node, "n1").value[0]
    assert (told["CheckID"], told["Status"]) == ("serfHealth", "critical")
    assert state.read(sessions.info, SESSION).value == []

    state.write(members.gone, "n1")
    assert state.read(catalog.nodes, {}, "").value == []


def test_the_minimum_session_ttl_is_configurable() -> None:
    state = State()
    register(state, "n1")

    with pytest.raises(ConsulError, match=r"must be between \[10s=24h0m0s\]"):
        begin(state, TTL="2s")
    begin(state, 2 * SECOND, TTL="2s")
