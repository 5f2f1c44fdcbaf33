"""A pytest plugin that runs kazoo's test suite against `shoal zookeeper` instead of a JVM.

python -m pytest -p tests.shoal.zookeeper.kazoo_harness --pyargs kazoo.tests
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from types import ModuleType

import shoal.zookeeper

for _name in ("OpenSSL", "jks"):  # they make certificates for a JVM
    sys.modules.setdefault(_name, ModuleType(_name))

import kazoo.testing.harness  # noqa: E402 - behind them

os.environ.setdefault("ZOOKEEPER_VERSION", "3.8.0")


class Server:
    """One server, with the names of kazoo's `ManagedZooKeeper`."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._server = self._stack.enter_context(shoal.zookeeper.server())
        self.address = str(self._server)
        self.client_port = self._server.port
        self.running = True

    def run(self) -> None:
        """Start it, if it was stopped."""
        if not self.running:
            self._server.start()
            self.running = True

    def stop(self) -> None:
        """Stop it."""
        if self.running:
            self._server.stop()
            self.running = False

    def terminate(self) -> None:
        """End it for good."""
        self._stack.close()


class Ensemble:
    """The ensemble of kazoo's harness, here of one server."""

    def __init__(self) -> None:
        self._servers = [Server()]

    def __iter__(self) -> Iterator[Server]:
        return iter(self._servers)

    def __getitem__(self, number: int) -> Server:
        return self._servers[number]

    def start(self) -> None:
        """Start what was stopped."""
        for server in self:
            server.run()

    def get_logs(self) -> list[str]:
        """Return nothing: pytest shows our log."""
        return []

    def terminate(self) -> None:
        """End all servers; the next class of tests gets new ones."""
        _ensemble.clear()
        for server in self:
            server.terminate()


_ensemble: list[Ensemble] = []


def get_global_cluster() -> Ensemble:
    """Return the ensemble, which the first test starts."""
    if not _ensemble:
        _ensemble.append(Ensemble())
    return _ensemble[0]


kazoo.testing.harness.get_global_cluster = get_global_cluster


def pytest_unconfigure() -> None:
    """End the ensemble."""
    for each in tuple(_ensemble):
        each.terminate()
