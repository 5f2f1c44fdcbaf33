"""The number of records read grows linearly, not quadratically, with the size of a workload."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from random import Random
from typing import Any, cast

import pytest

from kvstore.entry import Record as Row
from kvstore.store import Store
from shoal.runtime.servers.consul.agent.state_client import StateClient
from shoal.runtime.servers.consul.agent.sync import Sync
from shoal.runtime.servers.consul.state import (
    catalog,
    health,
    overview,
    policies,
    queries,
    reader,
    rights,
    sessions,
)
from shoal.runtime.servers.consul.state.access import Level
from shoal.runtime.servers.consul.state.reader import Reader
from shoal.runtime.servers.consul.state.reader import Row as ReaderRow
from shoal.runtime.servers.consul.state.tree import Record, decode
from tests.runtime.consul.replica import State
from tests.support.consul.catalog import Catalog, described_query, described_session
from tests.support.consul.registration import register
from tests.support.profiling import calls_of

pytestmark = pytest.mark.real_time


def crowded(size: int) -> State:
    """Return a state whose only node has many services of one name, and many of their own names."""
    state = State()
    register(state, "n1")
    for number in range(size):
        for id_, name in ((f"web{number}", "web"), (f"job{number}", f"job{number}")):
            check = {"Name": f"{id_}-alive", "ServiceID": id_, "Status": "passing"}
            register(state, "n1", Service={"ID": id_, "Service": name}, Check=check)
    register(state, "n1", Checks=own_checks(size, "passing"))
    return state


def own_checks(size: int, status: str) -> list[dict[str, Any]]:
    return [{"Name": f"disk{number}", "Status": status} for number in range(size)]


JOBS: dict[str, Callable[[State, int], object]] = {
    "health of a service": lambda state, _: state.read(health.service, "web", [], {}, ""),
    "checks of a service": lambda state, _: state.read(health.checks, "web", {}, ""),
    "instances of a service": lambda state, _: state.read(catalog.service, "web", [], {}, ""),
    "summary of all services": lambda state, _: state.read(overview.services, "dc1"),
    "failure of a node's checks": lambda state, size: register(
        state, "n1", Checks=own_checks(size, "critical")
    ),
    "end of a node": lambda state, _: state.write(catalog.deregister, "n1", "", ""),
}


@pytest.mark.slow
@pytest.mark.parametrize("job", JOBS)
def test_the_records_read_grow_no_faster_than_the_job(
    job: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    read = 0
    rows = Reader._rows

    def counted(self: Reader, prefix: str) -> Iterator[ReaderRow]:
        nonlocal read
        for row in rows(self, prefix):
            read += 1
            yield row

    costs = []
    for size in (10, 100):
        state = crowded(size)
        with monkeypatch.context() as patched:
            patched.setattr(Reader, "_rows", counted)
            read = 0
            JOBS[job](state, size)
        costs.append(read)

    assert 0 < costs[1] <= 11 * costs[0]


@pytest.mark.parametrize(
    ("function", "arguments"), [(health.service, ([], {}, "")), (health.checks, ({}, ""))]
)
def test_a_look_up_decodes_no_check_of_another_service(function, arguments, monkeypatch) -> None:
    costs = []
    for size in (2, 20):
        state, decoded = State(), []
        for name in (f"job{number}" for number in range(size)):
            check = {"Name": name, "ServiceID": name}
            register(state, "n1", Service={"ID": name, "Service": name}, Check=check)
        state.read(function, "job0", *arguments)  # builds the node's index
        with monkeypatch.context() as patched:
            patched.setattr(reader, "decode", lambda it, to=decoded: to.append(it) or decode(it))
            assert len(state.read(function, "job1", *arguments).value) == 1
        costs.append(len(decoded))

    assert 0 < costs[0] == costs[1]


def write_policies(state: State, size: int) -> None:
    """Write policies, whose names must differ, and find each by its name."""
    for number in range(size):
        fields = {"ID": f"{number:08}-0000-4000-8000-000000000000", "Name": f"team-{number:03}"}
        more = {"Description": "", "Datacenters": None, "Rules": ""}
        state.write(policies.put_policy, fields | more, True)
    for number in range(size):
        found = state.read(policies.policy, "", f"TEAM-{number:03}").value
        assert found["Name"] == f"team-{number:03}"


def remove_services(state: State, size: int) -> None:
    """Register services with a check each on one node, and remove one after the other."""
    for number in range(size):
        check = {"Name": f"check{number:03}", "ServiceID": f"web{number:03}", "Status": "passing"}
        register(state, "n1", Service={"ID": f"web{number:03}", "Service": "web"}, Check=check)
    for number in range(size):
        state.write(catalog.deregister, "n1", f"web{number:03}", "")
    assert state.read(health.node, "n1").value == []


def write_queries(state: State, size: int) -> None:
    """Write prepared queries, whose names must differ, and find each by its name."""
    for number in range(size):
        id_ = f"{number:08}-0000-4000-8000-000000000000"
        state.write(queries.create, described_query(id_, f"find-{number:03}"))
    for number in range(size):
        found = state.read(queries.explain, f"FIND-{number:03}").value
        assert found["Name"] == f"find-{number:03}"


def list_sessions(state: State, size: int) -> None:
    """Open a session on each node, and list each node's sessions."""
    for number in range(size):
        register(state, f"n{number}")
        id_ = f"{number:08}-0000-4000-8000-000000000000"
        state.write(sessions.create, described_session(id_, f"n{number}"))
    for number in range(size):
        assert len(state.read(sessions.sessions, f"N{number}").value) == 1


@pytest.mark.slow
@pytest.mark.parametrize("job", [write_policies, remove_services, write_queries, list_sessions])
def test_successive_lookups_read_each_record_only_a_few_times(
    job: Callable[[State, int], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    read = 0
    records = Store._raw_records

    def counted(self: Store, prefix: str = "") -> Iterator[Row]:
        nonlocal read
        for record in records(self, prefix):
            read += 1
            yield record

    def decoded(data: bytes) -> Record:
        nonlocal read
        read += 1
        return decode(data)

    monkeypatch.setattr(Store, "_raw_records", counted)
    for module in ("reader", "lookups"):
        monkeypatch.setattr(f"shoal.runtime.servers.consul.state.{module}.decode", decoded)
    costs = []
    for size in (10, 100):
        read = 0
        job(State(), size)
        costs.append(read)

    assert 0 < costs[1] <= 11 * costs[0]


def test_an_agent_examines_only_changed_services() -> None:
    async def register_and_remove(size: int) -> int:
        taker = Catalog()
        link = cast("StateClient", taker)
        sync = Sync({"Node": "n"}, "dc1", link, str, str, 0.0, Random(1))
        await sync.compare()
        for number in range(size):
            service = {"ID": f"web{number}", "Service": "web", "Tags": [], "Port": 80}
            sync.local.add_service(service, [{"TTL": 1}], replaces_checks=True)
            await sync.update()
        for number in range(size):
            sync.local.update_check(f"service:web{number}", "passing", "")
            await sync.update()
        for number in range(size):
            sync.local.remove_service(f"web{number}")
            await sync.update()
        assert not sync.local.checks
        return taker.written

    costs, written = [], []
    for size in (10, 100):
        calls = calls_of(lambda size: written.append(asyncio.run(register_and_remove(size))), size)
        assert written[-1] == 1 + 3 * size
        costs.append(len(calls))

    assert 0 < costs[1] <= 11 * costs[0]


def test_tokens_share_the_parsing_of_a_policy(monkeypatch) -> None:
    parsed, read_rules = [], rights.read_rules
    monkeypatch.setattr(
        rights, "read_rules", lambda text, legacy: parsed.append(text) or read_rules(text)
    )
    rights._compiled.cache_clear()
    shared = 'key_prefix "" { policy = "read" }'
    settings = {"Expires": 0, "Management": False, "Default": "deny", "Lists": False}

    for host in "abc":
        own = f'key "{host}" {{ policy = "write" }}'
        _, access = rights.access_from(settings | {"Texts": [[shared, False], [own, False]]})
        assert [key for key in "abc" if access.allows("key", key, Level.WRITE)] == [host]

    assert parsed.count(shared) == 1
