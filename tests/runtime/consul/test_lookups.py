"""The in-memory indexes stay consistent with the records after any change."""

from __future__ import annotations

from random import Random

import pytest

from kvstore.codec.codec import encode_command
from kvstore.commands import Put, Tick
from shoal.runtime.servers.consul.state import (
    catalog,
    mirroring,
    policies,
    queries,
    sessions,
    snapshots,
)
from shoal.runtime.servers.consul.state.lookups import Lookups
from shoal.runtime.servers.consul.state.tree import Record, path
from tests.runtime.consul.replica import State
from tests.support.consul.catalog import described_query, described_session
from tests.support.consul.registration import register


def found(lookups: Lookups, node: str) -> dict[str, list[str]]:
    return {id_: sorted(lookups.keys(id_, "checks", node)) for id_ in ("", "web0", "web1", "web2")}


@pytest.mark.slow
def test_an_index_that_follows_changes_is_the_same_as_a_new_one() -> None:
    state, rng = State(), Random(1)
    for _ in range(300):
        node, id_ = f"n{rng.randrange(2)}", f"web{rng.randrange(3)}"
        match rng.randrange(5):
            case 0:
                state.write(catalog.deregister, node, id_, "")
            case 1:
                state.write(catalog.deregister, node, "", f"check{rng.randrange(6)}")
            case 2 if rng.randrange(10) == 0:
                state.write(catalog.deregister, node, "", "")
            case _:
                check = {"Name": f"check{rng.randrange(6)}", "ServiceID": rng.choice(["", id_])}
                register(state, node, Service={"ID": id_, "Service": "web"}, Check=check)

        for each in ("n0", "n1"):
            now = Lookups(state.replica.store)
            assert found(state.replica.lookups, each) == found(now, each)


def test_sessions_of_a_node_are_forgotten_when_they_end() -> None:
    state = State()
    register(state, "n1")
    for number, ttl in enumerate(("", "10s")):
        session = described_session(f"{number:08}-0000-4000-8000-000000000000", "n1")
        state.write(sessions.create, session | {"TTL": ttl})
    lookups = state.replica.lookups
    assert len([*lookups.keys("N1", "sessions")]) == 2

    state.write(sessions.destroy, "00000000-0000-4000-8000-000000000000")
    state.replica._apply_write(100, encode_command(Tick()), 100_000)

    assert [*lookups.keys("n1", "sessions")] == []
    assert state.read(sessions.sessions, "n1").value == []


def policy(name: str) -> Record:
    return {"ID": f"{name:0>36}", "Name": name, "Description": "", "Datacenters": None, "Rules": ""}


def test_a_policy_is_found_only_by_its_current_name() -> None:
    state = State()
    state.write(policies.put_policy, policy("old"), True)
    assert state.read(policies.policy, "", "old").value is not None

    renamed = policy("old") | {"Name": "new"}
    state.write(policies.put_policy, renamed, False)

    assert state.read(policies.policy, "", "old").value is None
    assert state.read(policies.policy, "", "NEW").value["Name"] == "new"


def test_a_restored_state_has_its_own_indexes() -> None:
    state = State()
    state.write(policies.put_policy, policy("saved"), True)
    saved = b"".join(state.read(snapshots.save).value)
    state.write(policies.put_policy, policy("later"), True)

    state.write(snapshots.stage, "r", 0, saved)
    state.write(snapshots.restore, "r")

    assert state.read(policies.policy, "", "later").value is None
    assert state.read(policies.policy, "", "saved").value is not None


def test_a_malformed_record_is_skipped() -> None:
    state = State()
    strange = path("policies", "strange")
    state.replica.store.apply(Put(strange, b"\xc1"))
    assert state.read(policies.policy, "", "a").value is None

    state.write(mirroring.copy, [], [["policies", "strange"]])
    state.write(policies.put_policy, policy("a"), True)

    assert state.read(policies.policy, "", "a").value["Name"] == "a"


def test_the_template_with_the_longest_name_is_used_if_no_query_has_the_name() -> None:
    state = State()
    named = [("", "x"), ("ge", "x"), ("geo-", "x"), ("geo-db", ""), ("zoo", "")]
    for number, (name, is_template) in enumerate(named):
        template = "name_prefix_match" if is_template else ""
        state.write(queries.create, described_query(f"{number:036}", name, template))

    def chosen(name: str) -> str:
        return str(state.read(queries.explain, name).value["ID"])[-1]

    assert [chosen(name) for name in ("GEO-DB", "geo-dbs", "gene", "any", "zoo")] == [*"32104"]
