"""Runs an etcd-compatible server in the test's process; no etcd binary or container is needed."""

from __future__ import annotations

from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

from memberlist import Address
from shoal.etcd.serving import Server
from shoal.etcd.settings import make_settings
from shoal.frontend.faults import Faults
from shoal.frontend.testing import RunningServer, run_server
from shoal.net.addresses import format_address


def server(**flags: Any) -> AbstractContextManager[RunningServer]:
    """Run a server for the duration of a `with` block.

    The server is ready on entry, and its data is discarded on exit.

    Args:
        flags: etcd's command-line flags, with underscores instead of hyphens, for example
            `quota_backend_bytes=1_000_000`.

    Raises:
        ValueError: A flag is invalid.
    """
    texts = {name.replace("_", "-"): str(value) for name, value in flags.items()}

    def make(directory: Path, address: Address, faults: Faults) -> Server:
        url = f"http://{format_address(address)}"
        given = {
            "data-dir": str(directory),
            "listen-client-urls": url,
            "advertise-client-urls": url,
            "listen-peer-urls": "http://127.0.0.1:0",
            "initial-advertise-peer-urls": "http://127.0.0.1:0",
            **texts,
        }
        return Server(make_settings(given, profile="local"), faults)

    return run_server(make, "etcd")
