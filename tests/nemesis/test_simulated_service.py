"""Tests the whole of `service/`, with TLS and gossip, under faults in virtual time."""

import asyncio
import subprocess
import tempfile
from contextlib import aclosing
from pathlib import Path

import pytest

import kvstore as kv
import shoal.testing
from raft.sessions import CommandFailed
from tests.nemesis.service import server
from tests.nemesis.service.client import Client

pytestmark = pytest.mark.slow


def test_each_increment_is_applied_once():
    """The counter has every acknowledged increment, and none that was refused."""
    with tempfile.TemporaryDirectory() as folder:
        script = Path(server.__file__).with_name("secrets.sh")
        subprocess.run(["sh", script], cwd=folder, check=True, capture_output=True)
        simulate(secrets=Path(folder, "secrets"))


@shoal.testing.faults(seeds=1)
async def simulate(cluster, secrets):
    """Increment a counter twice a second while the servers suffer faults."""
    values, unknown = [], []

    async def increment(client):
        while True:
            try:
                values.append(int((await client.submit(kv.Increment("counter"))).entry.value))
            except CommandFailed as error:
                unknown.append(error.indeterminate)
            await asyncio.sleep(0.5)

    def arguments(host):
        return [host.name, "data", f"{host.address}:7946", *host.others, f"--secrets={secrets}"]

    urls = {name: f"https://{name}:7948" for name in cluster.hosts}
    async with aclosing(Client(secrets, urls)) as client:
        task = asyncio.create_task(increment(client))
        await cluster.run(server.main, virtual_minutes=1.25, arguments=arguments)
        task.cancel()
    assert len(values) > 40
    assert values == sorted(set(values))
    assert values[-1] <= len(values) + sum(unknown)
