"""Runs an etcd-compatible server for a test; no etcd binary or container is needed."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Any

from shoal.runtime.servers.common.testing import RunningServer, run_server

__all__ = ["RunningServer", "server"]


def server(*, servers: int = 1, **flags: Any) -> AbstractContextManager[RunningServer]:
    """Run a server in a child process for the duration of a `with` block.

    The server is ready on entry, and its data is discarded on exit.

    Args:
        servers: The number of servers in the cluster.
        flags: etcd's command-line flags, with underscores instead of hyphens, for example
            `quota_backend_bytes=1_000_000`.

    Raises:
        ValueError: A flag is invalid.
        ImportError: The extra `etcd` is not installed.
    """
    texts = {name.replace("-", "_"): str(value) for name, value in flags.items()}
    return run_server("etcd", servers, texts)
