"""Runs Shoal's ZooKeeper-compatible server inside a test's process; no JVM is needed."""

from __future__ import annotations

from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from memberlist import Address
from shoal.frontend.faults import Faults
from shoal.frontend.testing import RunningServer, run_server
from shoal.zookeeper.serving import Server
from shoal.zookeeper.settings import make_settings


def server(**keys: Any) -> AbstractContextManager[RunningServer]:
    """Run a server for the duration of a `with` block, and discard its data on exit.

    Args:
        keys: Settings of `zoo.cfg`, such as `tickTime=100`.

    Raises:
        ConfigurationError: A setting is invalid.
    """

    def make(directory: Path, address: Address, faults: Faults) -> Server:
        host, port = address
        given = {
            "dataDir": str(directory),
            "clientPortAddress": host,
            "clientPort": str(port),
            "maxClientCnxns": "0",
            "4lw.commands.whitelist": "*",
            **{name: str(value) for name, value in keys.items()},
        }
        return Server(make_settings(given), faults, profile="local")

    return run_server(make, "zookeeper")
