"""Connects the etcd client to a simulated etcd.

The simulated etcd is imported on first use, so that other simulations do not need `protobuf`.
"""

from __future__ import annotations

from memberlist import Address
from shoal.runtime.remote.etcd.dialer import Dialer
from shoal.runtime.remote.etcd.transport import Channel
from shoal.testing.sim.host import current
from shoal.testing.sim.nodes import TIMEOUT_MAX


class SimulatedDialer(Dialer):
    """Opens connections to simulated etcd servers.

    Certificates are not read, and any password is accepted.
    """

    is_thread_safe = False  # so that faults can occur between a call and its result

    def __init__(self, tls: object, *, is_encrypted: bool) -> None:
        del tls, is_encrypted
        self._host = current()

    def limit(self, timeout: float) -> float:
        """Return `timeout`, capped at `TIMEOUT_MAX` seconds for a simulated program.

        Simulated faults are short. With a longer timeout, a program's requests would outlast the
        faults, and the program's handling of timeouts would not be tested. The cap does not apply
        to calls from the test's own code.
        """
        return timeout if self._host.process.is_test else min(timeout, TIMEOUT_MAX)

    def open(self, address: Address) -> Channel:
        """Return a channel to the simulated etcd server that stands in for `address`.

        The simulated etcd cluster is created on first use.
        """
        from shoal.testing.sim.etcd import EtcdCluster, SimulatedChannel  # noqa: PLC0415

        world = self._host.world
        if "etcd" not in world.stores:
            world.stores["etcd"] = EtcdCluster(world)
        cluster = world.stores["etcd"]
        return SimulatedChannel(cluster, self._host, cluster.server_at(address))
