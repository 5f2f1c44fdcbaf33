"""`SerfAgent` passes keys, state, coordinates and name conflicts between its state machines."""

import copy
from random import Random
from types import SimpleNamespace

import pytest

import vivaldi
from memberlist import BroadcastFinished, Keyring, SendDatagram, SendMessage
from serfevents import KeyChange, KeysAnswered, NameConflictDecided
from shoal.serf.agent import DEFAULT_CONFIG, NotSent, SerfAgent, StoreKeys, WrongPool
from shoal.serf.coordinates import Coordinates
from shoal.serf.errors import NotRunning
from shoal.serf.pool import refusal

OLD, NEW = b"o" * 16, b"n" * 16


def agent(name, address=None, **options):
    return SerfAgent(name, address, rng=Random(name), now=0.0, **options)


def run(agents, start, end, kind=()):
    """Deliver the agents' messages, and return their outputs of the type `kind`."""
    found, at = [], {each.membership.node.address: each for each in agents}
    for now in (tick / 10 for tick in range(start * 10, end * 10)):
        for address, each in at.items():
            each.handle_timeout(now)
            for output in iter(each.poll, None):
                if isinstance(output, SendMessage):
                    at[output.name, 0].receive_message(output.data, now)
                elif isinstance(output, SendDatagram):
                    at[output.to].receive_datagram(output.data, address, now)
                elif isinstance(output, kind):
                    found.append(output)
    for each in agents:
        each.check_invariants()
    return found


def pair(**options):
    a, b = agent("a", keyring=Keyring([OLD])), agent("b", keyring=Keyring([OLD]), **options)
    a.join(["b"], 0.0)
    run([a, b], 0, 1)
    return a, b


def test_a_rotation_replaces_every_members_key():
    a, b = pair()
    a.rotate_keys(NEW, 1.0)
    run([a, b], 1, 15)
    assert a.keys == b.keys == (NEW,)


def test_an_unknown_key_cannot_become_primary():
    a, b = pair(stores_keys=True)
    a.change_key(KeyChange.USE, NEW, 1.0)
    (answer,) = run([a, b], 1, 3, (KeysAnswered, StoreKeys))
    assert "not in the keyring" in repr(answer)
    assert a.keys == b.keys == (OLD,)


def test_a_key_change_is_answered_once_it_is_stored():
    a, b = pair(stores_keys=True)
    a.change_key(KeyChange.INSTALL, NEW, 1.0)
    (request,) = run([a, b], 1, 2, (KeysAnswered, StoreKeys))
    assert request.keys == (OLD, NEW)
    b.keys_stored(request.number, 2.0, error="the disk is full")
    assert "the disk is full" in repr(run([a, b], 2, 3, KeysAnswered))


def test_member_state_reaches_a_peer():
    a, b = pair()
    a.set_state("load", b"7", 1.0)
    run([a, b], 1, 5)
    assert b.member_state.of("a") == {"load": b"7"}
    a.delete_state("load", 5.0)
    run([a, b], 5, 9)
    assert b.member_state.of("a") == {}


def test_a_broadcast_that_bypasses_the_agent_is_not_reported():
    a, b = pair()
    a.membership.broadcast(b"\xff", 1.0)
    assert not run([a, b], 1, 5, BroadcastFinished)


def test_a_direct_query_needs_no_room_for_broadcasts_but_an_intent_does():
    a, b = pair(config=DEFAULT_CONFIG.changed(user_broadcasts_max=1))
    run([a, b], 1, 5)
    b.fire("fills the queue", b"", 5.0)
    b.query("direct", b"", 5.0, nodes=["a"], broadcast=False)
    assert NotSent not in map(type, iter(b.poll, None))
    b.force_leave("c", 5.0)
    b.leave(5.0)
    assert run([a, b], 5, 20, NotSent)
    assert b.is_over


def test_a_consul_client_does_not_join_another_datacenter():
    client = agent("a", tags={"role": "node", "dc": "dc1"})
    server = agent("b", tags={"role": "consul", "dc": "dc2"})
    client.join(["b"], 0.0)
    (wrong,) = run([client, server], 0, 1, WrongPool)
    assert "'dc2'" in wrong.reason
    unreadable = SimpleNamespace(meta=b"\xff\xc1")
    assert refusal(client.events.own.tags, [unreadable, server.membership.node]) == wrong.reason


def test_the_loser_of_a_name_conflict_stops():
    addresses = [(f"10.0.0.{number}", 7946) for number in range(4)]
    places = list(zip("abc", addresses, strict=False))
    nodes = [agent(*place).membership.node for place in places]
    agents = [agent(*place, known=nodes) for place in places]
    loser = agent("a", addresses[3], known=nodes[1:])
    agents[0].set_tags({"changed": "yes"}, 0.0)
    for now in 0.5, 1.0:  # the loser hears the gossip of the name's owner
        agents[0].handle_timeout(now)
        for output in iter(agents[0].poll, None):
            if isinstance(output, SendDatagram):
                loser.receive_datagram(output.data, addresses[0], now)
    decisions = run([*agents, loser], 1, 10, NameConflictDecided)
    assert [each.kept for each in decisions].count(False) == 1
    assert loser.is_over
    before = loser.dump()
    loser.receive_message(b"x", 11.0)
    assert loser.stream_accepted(addresses[1], 11.0) == -1
    loser.stream_opened(2, 11.0)
    loser.stream_received(2, b"x", 11.0)
    loser.stream_closed(2, 11.0)
    loser.leave(11.0)
    assert (loser.poll(), loser.next_timeout(), loser.dump()) == (None, None, before)
    with pytest.raises(NotRunning):
        loser.fire("event", b"", 11.0)


def test_an_agent_cannot_be_copied():
    with pytest.raises(TypeError, match="cannot be copied"):
        copy.copy(agent("a"))


@pytest.mark.parametrize("config", [None, vivaldi.Config()])
def test_only_valid_coordinates_are_kept_until_their_member_is_reaped(config):
    coordinates, peer = Coordinates(config, Random(1)), Coordinates(vivaldi.Config(), Random(2))
    assert not coordinates.learn("b", 0.01, b"invalid")
    assert coordinates.of("b") is None
    assert coordinates.learn("b", 0.01, peer.payload) == bool(config)
    assert coordinates.of("b") == (config and peer.own)
    coordinates.forget("b")
    assert coordinates.of("b") is None


def test_coordinates_in_a_named_space_are_accepted():
    config = vivaldi.Config(space="lan")
    coordinates, peer = Coordinates(config, Random(1)), Coordinates(config, Random(2))

    assert coordinates.learn("b", 0.01, peer.payload)
    assert coordinates.own.distance_to(coordinates.of("b")) > 0
