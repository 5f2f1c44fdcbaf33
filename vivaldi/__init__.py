"""Vivaldi network coordinates, which estimate the round trip time between any two nodes.

The application includes the local node's coordinate in its responses, and measures the round trip
time of its requests. The application passes each measurement to `Client`, along with the peer's
coordinate. `Client` adjusts the local coordinate until distances between coordinates predict round
trip times, even to peers that were never measured.

The package is synchronous and deterministic, and uses no sockets, clock or queue. The same
constructor arguments, seed and samples give bit-identical results. The objects are not thread-safe,
and make no callbacks. A sample (a peer's coordinate and a measured round trip time) is either used
or rejected with `SampleRejected`.

- `Client` with `Config()` is accurate and stable, and limits the influence of a peer that reports a
  false coordinate. `Config.serf()` selects Serf's algorithm, for use in Serf or Consul pools. That
  algorithm's coordinates are bit-identical to Serf's on amd64, except for the random direction in
  which a node moves when two nodes have the same position. These two configurations are called
  profiles, and one cluster can mix both profiles.
- `Coordinate`: a node's position; treat it as immutable. `encode` and `decode` convert it to and
  from Serf's ping payload.
- `Peers`: sorts peers and datacenters by distance, and finds the peers within a given distance.
- `Publisher`: decides when a coordinate has changed enough to be stored in a service catalog.
- `Memory`: the state to persist across restarts.
- `vivaldi.testing`: latency models, a simulation loop and error statistics.

The model has limits. Real networks violate the triangle inequality: for 79 % of the node pairs in
the PlanetLab data set of measured round trip times, a path through a third node is faster than the
direct path. If a proxy responds on behalf of a peer, the sample measures only the time to the
proxy. An estimate does not indicate whether a peer is reachable. `Client.interval_to` returns a
confidence band: a range that is likely to contain the true round trip time.

>>> from random import Random
>>> from vivaldi import Client, Coordinate
>>> alice, bob = Client(rng=Random(1)), Client(rng=Random(2))
>>> for _ in range(50):  # pings and their answers, 40 ms the round trip
...     payload = bob.coordinate.encode()
...     alice_now = alice.update("bob", Coordinate.decode(payload), 0.040)
...     bob_now = bob.update("alice", alice_now, 0.040)
>>> f"{alice.distance_to(bob_now):.2f} seconds"
'0.04 seconds'

`PYTEST_DONT_REWRITE`: a program may import this module before it starts pytest.
"""

from vivaldi.client import Client
from vivaldi.config import Config, Profile
from vivaldi.coordinate import Coordinate, Interval
from vivaldi.errors import (
    DecodeError,
    IncompatibleCoordinates,
    InvalidCoordinate,
    InvalidRtt,
    Rejection,
    SampleRejected,
    VivaldiError,
)
from vivaldi.memory import Memory
from vivaldi.peers import Peers
from vivaldi.publishing import Publisher
from vivaldi.stats import Stats

__all__ = [
    "Client",
    "Config",
    "Coordinate",
    "DecodeError",
    "IncompatibleCoordinates",
    "Interval",
    "InvalidCoordinate",
    "InvalidRtt",
    "Memory",
    "Peers",
    "Profile",
    "Publisher",
    "Rejection",
    "SampleRejected",
    "Stats",
    "VivaldiError",
]
