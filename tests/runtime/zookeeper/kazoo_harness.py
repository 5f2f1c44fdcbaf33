"""A pytest plugin that runs kazoo's test suite against `shoal zookeeper` instead of a JVM.

python -m pytest -p tests.runtime.zookeeper.kazoo_harness --pyargs kazoo.tests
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
    """One server, with the interface of kazoo's `ManagedZooKeeper`."""

    def __init__(self) -> None:
        self._stack = ExitStack()
        self._server = self._stack.enter_context(shoal.zookeeper.server())
        self.address = str(self._server)
        self.client_port = self._server.port
        self.running = True

    def run(self) -> None:
        """Start the server if it is stopped."""
        if not self.running:
            self._server.start()
            self.running = True

    def stop(self) -> None:
        """Stop the server."""
        if self.running:
            self._server.stop()
            self.running = False

    def terminate(self) -> None:
        """Stop the server permanently."""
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
        """Start any stopped servers."""
        for server in self:
            server.run()

    def get_logs(self) -> list[str]:
        """Return no logs, because pytest already captures the server's log."""
        return []

    def terminate(self) -> None:
        """Stop all servers; the next test class gets new ones."""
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
    """Stop the ensemble."""
    for each in tuple(_ensemble):
        each.terminate()
