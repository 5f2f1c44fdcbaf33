"""`Client`: its initial state, updates and per-peer state."""

from __future__ import annotations

from random import Random
from typing import Any, cast

import attrs
import pytest

from tests.vivaldi.conftest import at, client, listen, numbers
from vivaldi import (
    Client,
    Config,
    Coordinate,
    IncompatibleCoordinates,
    InvalidCoordinate,
    Memory,
    Rejection,
    Stats,
)


@pytest.mark.parametrize("config", [Config(dimensions=7), Config.serf(dimensions=7)])
def test_a_new_client_stands_at_the_origin_and_knows_nothing(config: Config) -> None:
    node = client(config)

    assert node.coordinate == Coordinate((0.0,) * 7, 1.5, 0.0, 10e-6)
    assert node.working == node.coordinate
    assert node.stats == Stats(rejected=dict.fromkeys(Rejection, 0))
    assert node.peers_known == 0


def test_the_default_configuration_is_the_default() -> None:
    assert Client(rng=Random(1)).config == Config()


@pytest.mark.parametrize("make", [Config, Config.serf])
def test_a_node_learns_the_way_to_a_peer(make: type[Config]) -> None:
    # serf/coordinate: a peer 1 ms above and 2 ms away pushes the node down.
    node = client(attrs.evolve(make(), dimensions=3))

    state = node.update("peer", Coordinate((0.0, 0.0, 0.001), 0.5), 0.002)

    assert state is node.coordinate
    assert state.vector[2] < 0.0
    assert state.vector[:2] == pytest.approx((0.0, 0.0), abs=1e-6)


@pytest.mark.parametrize("config", [Config(), Config.serf()])
def test_a_coordinate_can_be_set(config: Config) -> None:
    node = client(config)

    node.set_coordinate(at(0.0, 0.099))

    assert node.coordinate == at(0.0, 0.099)
    assert node.distance_to(at(0.0, height=0.0)) == pytest.approx(0.102)


def test_set_coordinates_are_lifted_to_the_bounds_of_the_rule() -> None:
    node = client(at=at(0.05, error=0.0, height=0.0))

    node.update("peer", at(0.0), 0.05)

    node.check_invariants()
    assert node.coordinate.error > 0.0


@pytest.mark.parametrize("config", [Config(space="lan"), Config.serf(space="lan")])
def test_spaces_never_mix(config: Config) -> None:
    node = client(config)

    for other in (at(), at(space="wan")):
        with pytest.raises(InvalidCoordinate):
            node.update("peer", other, 0.1)
        with pytest.raises(IncompatibleCoordinates):
            node.distance_to(other)
        with pytest.raises(IncompatibleCoordinates):
            node.interval_to(other)
    node.update("peer", at(space="lan"), 0.1)
    assert node.coordinate.space == "lan"
    assert node.stats.rejected[Rejection.SPACE] == 2


@pytest.mark.parametrize("config", [Config(), Config.serf()])
def test_an_update_never_touches_coordinates_handed_out(config: Config) -> None:
    node = client(config)
    peer = at(0.05)
    listen(node, peer, 0.06, 3)
    held, fields = node.coordinate, numbers(node.coordinate)

    listen(node, peer, 0.2, 50)

    assert numbers(held) == fields
    assert peer == at(0.05)


def test_the_band_is_narrow_for_the_sure_and_wide_for_the_lost() -> None:
    sure, lost = client(at=at(error=0.1)), client(at=at(error=1.0))
    peer = at(0.05, error=0.1)

    narrow, wide = sure.interval_to(peer), lost.interval_to(peer)

    assert narrow.estimate == wide.estimate == sure.distance_to(peer)
    assert wide.low < narrow.low < narrow.estimate < narrow.high < wide.high


def test_a_forgotten_peer_starts_a_new_filter() -> None:
    node = client()
    listen(node, at(0.05), 0.05, 3, "alice")
    listen(node, at(0.05), 0.05, 3, "bob")

    node.forget("alice")
    node.forget("stranger")

    assert node.peers_known == 1
    assert node.stats.updates == 6


@pytest.mark.parametrize("config", [Config(), Config.serf()])
def test_the_two_profiles_understand_each_other(config: Config) -> None:
    other_kind = Config.serf() if config == Config() else Config()
    alice, bob = client(config, seed=1), client(other_kind, seed=2)

    for _ in range(300):
        alice.update("bob", Coordinate.decode(bob.coordinate.encode()), 0.040)
        bob.update("alice", Coordinate.decode(alice.coordinate.encode()), 0.040)

    assert alice.distance_to(bob.coordinate) == pytest.approx(0.040, rel=0.05)


@pytest.mark.parametrize(
    ("method", "args", "options", "named"),
    [
        ("update", ("peer", None, 0.1), {}, "other must be a Coordinate"),
        ("update", ("peer", Coordinate((0.0,) * 8), "0.1"), {}, "rtt must be a number of seconds"),
        ("update", (("10.0.0.1", 1), Coordinate((0.0,) * 8), 0.1), {}, "peer must be a string"),
        ("distance_to", (None,), {}, "other must be a Coordinate"),
        ("interval_to", (0.1,), {}, "other must be a Coordinate"),
        ("set_coordinate", ({},), {}, "coordinate must be a Coordinate"),
        ("restore", ({},), {"age": 0.0}, "memory must be a Memory"),
        ("restore", (Memory(Coordinate((0.0,) * 8)),), {"age": None}, "age must be a number"),
    ],
)
def test_an_input_names_the_argument_that_it_can_not_take(
    method: str, args: tuple[Any, ...], options: dict[str, Any], named: str
) -> None:
    with pytest.raises(TypeError, match=named):
        getattr(Client(rng=Random(1)), method)(*args, **options)


def test_a_coordinate_of_texts_moves_nothing() -> None:
    node = Client(rng=Random(1))
    before = node.export()

    with pytest.raises(TypeError):
        node.update("peer", Coordinate(cast("Any", ("0.1",) * 8)), 0.1)

    assert node.export() == before


def test_a_client_names_the_argument_that_it_can_not_be_made_with() -> None:
    with pytest.raises(TypeError, match="rng must be a Random"):
        Client(rng=1)  # type: ignore[arg-type] # that is the point
    with pytest.raises(TypeError, match="config must be a Config"):
        Client({}, rng=Random(1))  # type: ignore[arg-type]
    with pytest.raises(TypeError, match="error_max must be a number, not '1'"):
        Config(error_max="1")  # type: ignore[arg-type]


def test_a_payload_is_decoded_in_the_clients_space() -> None:
    first, second, peer = (client(Config(space="wan")) for _ in range(3))
    other = peer.coordinate
    assert first.update("a", other.encode(), 0.04) == second.update("a", other, 0.04)


@pytest.mark.parametrize("payload", [b"", b"\x01\xc1", b"\x02"])
def test_a_malformed_payload_is_a_rejected_sample(payload: bytes) -> None:
    node = client(Config())
    with pytest.raises(InvalidCoordinate):
        node.update("a", payload, 0.04)
    assert (node.stats.rejected[Rejection.MALFORMED], node.peers_known) == (1, 0)
