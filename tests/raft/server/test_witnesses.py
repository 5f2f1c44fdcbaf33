"""A witness is never ahead of every full voter, and never becomes a full member."""

from __future__ import annotations

from contextlib import nullcontext
from random import Random

import pytest
from attrs import evolve

from raft import (
    AddLearner,
    AddVoter,
    AddWitness,
    Change,
    ChangeRefused,
    Config,
    Configuration,
    Entries,
    Entry,
    EntryKind,
    HardState,
    Raft,
    RemoveMember,
    Snapshot,
    Stored,
)
from raft.codec import decode, encode
from raft.messages import InstallSnapshot
from tests.raft.vocabulary import led

WITH_WITNESS = Configuration(voters=["a", "b", "c"], witnesses=["c"])


def cluster():
    return led(configuration=WITH_WITNESS, config=Config(reuse_ids=True))


def change(servers, single):
    servers["a"].change([single], servers.now)
    servers.advance(0.3)


def test_a_full_voter_and_a_witness_elect_a_leader_after_a_crash_during_a_write():
    servers = led("a", "b", configuration=Configuration(voters=["a", "b"], witnesses=["b"]))
    servers.slow.add("a")
    servers["a"].propose(b"x", servers.now)
    servers.advance(0.3)
    assert servers["b"].last_index == servers["a"].last_index - 1

    servers.slow.clear()
    servers.restart("a")
    servers.advance(3.0)

    assert servers.leaders() == ["a"]


@pytest.mark.parametrize("first", ["a", "b"])
def test_a_witness_gets_an_entry_once_any_full_voter_has_stored_it(first):
    servers = cluster()
    servers.slow |= {"a", "b"}
    index = servers["a"].propose(b"x", servers.now).index
    servers.pump()
    servers.deliver()
    assert servers["c"].last_index < index

    servers.sync(first)
    servers.deliver()

    assert servers["a"].commit_index == index


@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("members", [{"voters": ["a", "c"]}, {"voters": ["a"], "learners": ["c"]}])
def test_a_forced_configuration_cannot_make_a_witness_a_full_member(members, is_removed):
    servers = cluster()
    if is_removed:
        change(servers, RemoveMember("c"))
        servers["a"].compact(servers["a"].applied_index, b"", servers.now)
        servers.pump()
        servers.restart("a")

    with pytest.raises(ValueError, match="c is a witness"):
        servers["a"].unsafe_force_configuration(Configuration(**members), servers.now)
    kept = Configuration(voters=["a", "c"], witnesses=["c"])
    servers["a"].unsafe_force_configuration(kept, servers.now)


@pytest.mark.parametrize("has_commands", [False, True])
@pytest.mark.parametrize("has_snapshot", [False, True])
def test_a_witness_cannot_be_forced_to_lead_before_it_knows_its_role(has_snapshot, has_commands):
    first = Configuration(voters=["a", "b"])
    if has_snapshot:
        data = b"state" if has_commands else b""
        stored = Stored(hard_state=HardState(2, None, 3), snapshot=Snapshot(3, 2, first, 1, data))
    else:
        entries = Entries.of([Entry(2, 1, b"", EntryKind.EMPTY), Entry(2, 2, b"command")])
        sent = entries if has_commands else entries.without_payloads()
        stored = Stored(hard_state=HardState(2), entries=sent)
    new = Raft("w", Config(), rng=Random(1), now=0.0, stored=stored)

    with nullcontext() if has_commands else pytest.raises(ValueError, match="w is a witness"):
        new.unsafe_force_configuration(Configuration(voters=["w"]), 0.0)


def test_a_witness_that_a_forced_configuration_leaves_out_is_remembered():
    servers = cluster()
    servers["a"].unsafe_force_configuration(Configuration(voters=["a"]), servers.now)
    servers.pump()

    assert servers["a"].configuration.removed_witnesses == ("c",)


@pytest.mark.parametrize("add", [AddVoter, AddLearner])
def test_a_removed_witness_can_return_only_as_a_witness(add):
    servers = cluster()
    change(servers, RemoveMember("c"))
    change(servers, AddLearner("d"))

    with pytest.raises(ChangeRefused, match="witness"):
        change(servers, add("c"))
    change(servers, AddWitness("c"))
    assert servers["a"].configuration.removed_witnesses == ()


@pytest.mark.parametrize("reuse_ids", [False, True])
@pytest.mark.parametrize("name", ["w", "w" * 255])
def test_removed_witnesses_survive_joint_changes_and_the_codec(name, reuse_ids):
    configuration = Configuration(voters=["a", "b", name], witnesses=[name])
    for each in (Change([RemoveMember(name), AddVoter("d")]), Change.leave_joint()):
        configuration = configuration.successor(each, reuse_ids=reuse_ids)
    message = InstallSnapshot("b", "a", 1, 1, 1, configuration, 1, 0, 0, 0, b"")

    received = decode(encode(message)).configuration

    assert received.was_witness(name)
    assert not received.was_witness(name[:-1] + "x")
    assert received.removed == (() if reuse_ids else (name,))


def test_a_witness_rejects_its_promotion_by_a_leader_that_has_no_record_of_it():
    servers = cluster()
    change(servers, RemoveMember("c"))
    core = servers["a"]._core  # as after a removal by Shoal 0.3
    core.configuration = evolve(core.configuration, removed_witnesses=())

    change(servers, AddVoter("c"))

    assert servers["c"].stats.rejected["witness"]
    assert servers["c"].last_index < servers["a"].configuration_index
