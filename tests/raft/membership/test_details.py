"""Addresses and metadata of servers in the configuration."""

import pickle

import pytest

from raft import (
    AddLearner,
    AddVoter,
    Change,
    ChangeRefused,
    Config,
    Configuration,
    ConfigurationChanged,
    DemoteVoter,
    RemoveMember,
    SetClusterId,
    Stored,
    UpdateMember,
)
from tests.raft.vocabulary import led

BASE = Configuration(voters=["a", "b"], addresses={"b": "b:1", "a": "a:1"}, metadata={"b": b"east"})


def test_a_configuration_with_details_is_an_immutable_value():
    for copy in (Configuration.decode(BASE.encode()), pickle.loads(pickle.dumps(BASE))):
        assert {BASE: "found"}[copy] == "found"
    assert Configuration(voters=["a", "b"]) != BASE
    assert repr(BASE.addresses) == "{'a': 'a:1', 'b': 'b:1'}"
    with pytest.raises(TypeError):
        BASE.addresses["a"] = "elsewhere"


@pytest.mark.parametrize(
    ("change", "addresses", "metadata"),
    [
        (AddLearner("c", address="c:1"), {"a": "a:1", "b": "b:1", "c": "c:1"}, {"b": b"east"}),
        (UpdateMember("b", address="b:2"), {"a": "a:1", "b": "b:2"}, {"b": b"east"}),
        (UpdateMember("b", address="", metadata=b"west"), {"a": "a:1"}, {"b": b"west"}),
        (DemoteVoter("b"), BASE.addresses, BASE.metadata),
        (AddVoter("b"), BASE.addresses, BASE.metadata),
        (RemoveMember("b"), {"a": "a:1"}, {}),
    ],
)
def test_a_change_sets_only_what_it_names(change, addresses, metadata):
    after = BASE.apply(Change([change]))

    assert (after.addresses, after.metadata) == (addresses, metadata)


def test_an_outgoing_voter_keeps_its_address_until_the_joint_configuration_ends():
    joint = BASE.apply(Change([RemoveMember("b"), AddVoter("c", address="c:1")]))

    assert list(joint.addresses) == ["a", "b", "c"]
    assert list(joint.leave_joint().addresses) == ["a", "c"]


@pytest.mark.parametrize(
    ("make", "error", "text"),
    [
        (lambda: Configuration(["a"], addresses={"b": "x"}), ValueError, "not a member"),
        (lambda: Configuration(["a"], addresses=["x"]), TypeError, "mappings"),
        (lambda: Configuration(["a"], removed=["a"]), ValueError, "removed server"),
        (lambda: Configuration(["a"], removed="b"), TypeError, "lists of server IDs"),
        (lambda: Configuration(["a"], cluster_id="x" * 65), ValueError, "at most 64"),
        (lambda: AddVoter("a", address=("host", 1)), TypeError, "must be a str"),
        (lambda: AddVoter("a", metadata="east"), TypeError, "must be bytes"),
        (lambda: AddVoter("a", metadata=bytes(4097)), ValueError, "at most 4096"),
        (lambda: SetClusterId(""), ValueError, "id"),
        (lambda: BASE.apply(Change([UpdateMember("c")])), ChangeRefused, "only a member"),
    ],
)
def test_invalid_details_are_rejected(make, error, text):
    with pytest.raises(error, match=text):
        make()


def test_a_new_server_learns_the_details_from_a_snapshot_and_keeps_them_across_a_restart():
    servers = led("a", "b", configuration=BASE, config=Config(trailing_entries=0))
    servers["a"].change([AddLearner("c", address="c:1")], servers.now)
    servers.deliver()
    servers["a"].compact(servers["a"].applied_index, b"state", servers.now)
    servers.start("c", Stored())
    servers.advance(0.5)

    servers.restart("c")

    found = servers.event("c", ConfigurationChanged).configuration
    assert (found.addresses, found.metadata) == ({**BASE.addresses, "c": "c:1"}, BASE.metadata)
