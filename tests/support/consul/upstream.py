"""HashiCorp's Consul as a process."""

from __future__ import annotations

import json
import os
import shutil
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from tests.interop.agents import Started
from tests.support.ports import free_address

CONSUL = os.environ.get("SHOAL_CONSUL") or shutil.which("consul")

without_consul = pytest.mark.skipif(
    CONSUL is None, reason="no `consul` on the PATH, nor named by SHOAL_CONSUL (conda-forge has it)"
)


def ask(url: str, method: str = "GET", body: bytes | None = None) -> Any:
    """Return an agent's answer."""
    with urllib.request.urlopen(urllib.request.Request(url, body, method=method)) as answer:
        return json.loads(answer.read() or "null")


class Original(Started):
    """An upstream Consul agent.

    Args:
        directory: For its data.
        options: Its flags besides.

    Attributes:
        lan: Where it gossips.
        url: Where it is asked.
    """

    def __init__(self, directory: Path, *options: str) -> None:
        assert CONSUL is not None
        self.lan, http, rpc = (free_address()[1] for _ in range(3))
        self.url = f"http://127.0.0.1:{http}"
        command = [CONSUL, "agent", "-node=them", "-bind=127.0.0.1", f"-data-dir={directory}/data"]
        command += [f"-serf-lan-port={self.lan}", f"-http-port={http}", f"-server-port={rpc}"]
        command += ["-serf-wan-port=-1", "-dns-port=-1", "-disable-host-node-id"]
        command += ["-hcl=disable_update_check = true"]  # else it asks its makers' server
        self.begin([*command, *options], directory / "log", stays=False)
