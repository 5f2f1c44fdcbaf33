"""Shoal's Serf agent joins a real Consul server's pool, as the manual describes.

Install Consul with `micromamba install -c conda-forge consul`.
"""

from __future__ import annotations

import json
import os
import shutil
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from memberlist import Address
from tests.interop.agents import TIMEOUT, Started, text, until
from tests.interop.mixed import OurAgent
from tests.support.ports import free_address

pytestmark = pytest.mark.interop

CONSUL = os.environ.get("SHOAL_CONSUL") or shutil.which("consul")

#: What makes a member look like a client of Consul's.
CLIENT = ("-tag=role=node", "-tag=vsn=2", "-tag=build=1.7.3:")
ID = "-tag=id=0a1b2c3d-0000-4000-8000-000000000001"


class Consul(Started):
    """One server for development, the only one of its data centre `dc1`."""

    def __init__(self, directory: Path) -> None:
        assert CONSUL is not None
        self.http, self.pool, rpc, wide = (free_address() for _ in range(4))
        ports = {"http": self.http[1], "serf_lan": self.pool[1], "serf_wan": wide[1]}
        ports |= {"server": rpc[1], "dns": -1, "grpc": -1}
        file = directory / "consul.json"
        settings = {"ports": ports, "node_name": "srv", "disable_update_check": True}
        file.write_text(json.dumps(settings))
        command = [CONSUL, "agent", "-dev", "-bind=127.0.0.1", f"-config-file={file}"]
        self.begin(command, directory / "consul.log")

    def answers(self) -> bool:
        """Return whether its own node is in the catalog already."""
        try:
            return self.nodes() == ["srv"]
        except OSError:
            return False

    def get(self, path: str) -> Any:
        """Return the answer to a GET of the HTTP API."""
        url = f"http://{text(self.http)}/v1/{path}"
        with urllib.request.urlopen(url, timeout=TIMEOUT) as answer:
            return json.load(answer)

    def nodes(self) -> list[str]:
        """Return the names of the nodes in the catalog."""
        return sorted(each["Node"] for each in self.get("catalog/nodes"))


@pytest.fixture
def consul(tmp_path: Path) -> Iterator[Consul]:
    if CONSUL is None:
        pytest.skip("the peer `consul` is not installed")
    server = Consul(tmp_path)
    yield server
    server.kill()


def client(directory: Path, pool: Address, *options: str, stays: bool = True) -> OurAgent:
    join = f"-join={text(pool)}"
    return OurAgent("us", directory, join, *CLIENT, ID, *options, stays=stays)


def test_a_shoal_agent_is_a_node_in_the_catalog(serf: str, consul: Consul, tmp_path: Path) -> None:
    us = client(tmp_path, consul.pool, "-tag=dc=dc1")
    try:
        until(lambda: consul.nodes() == ["srv", "us"])
        assert us.status("srv") == "alive"
        us.cli("leave")
        until(lambda: consul.nodes() == ["srv"])
    finally:
        us.kill()


def test_a_client_of_another_data_centre_is_notified(
    serf: str,
    consul: Consul,
    tmp_path: Path,
) -> None:
    us = client(tmp_path, consul.pool, "-tag=dc=dc2", stays=False)

    assert us.process.wait(TIMEOUT) == 1
    assert "srv is a Consul server in the datacenter 'dc1'" in us.written()
    assert "Join completed" not in us.written()
    # Consul also rejects the join, but never notifies the joining member.
    until(lambda: "part of wrong datacenter 'dc2'" in consul.written())
