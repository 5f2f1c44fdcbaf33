"""Runs a ZooKeeper-compatible server for a test; no JVM is needed."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any

from shoal.runtime.servers.common.testing import RunningServer, run_server


def server(*, servers: int = 1, **keys: Any) -> AbstractContextManager[RunningServer]:
    """Run a server in a child process for the duration of a `with` block.

    The server is ready on entry, and its data is discarded on exit.

    Args:
        servers: The number of servers in the ensemble.
        keys: Settings of `zoo.cfg`, such as `tickTime=100`.

    Raises:
        ConfigurationError: A setting is invalid.
    """
    return run_server("zookeeper", servers, {name: str(value) for name, value in keys.items()})
