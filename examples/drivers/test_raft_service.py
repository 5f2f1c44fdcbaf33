"""Tests `raft_service.py` under faults, and shows that the test finds a missing fsync."""

import asyncio
import random
from contextlib import closing, suppress
from itertools import count

import pytest
import raft_service

import shoal.disk
import shoal.testing
from raft.wal import WalCorrupted


async def request(host, line):
    """Send one line to a server, and return the response."""
    async with asyncio.timeout(3.0):
        reader, writer = await asyncio.open_connection(host, raft_service.CLIENT_PORT)
        with closing(writer):
            writer.write(f"{line}\n".encode())
            return (await reader.readline()).decode().strip()


async def write_keys(cluster, acknowledged):
    """Write a new key through a random server twice a second."""
    for number in count():
        with suppress(OSError):  # the server is down or unreachable
            if await request(random.choice(cluster.hosts), f"set key-{number} yes") == "ok":
                acknowledged.append(f"key-{number}")
        await asyncio.sleep(0.5)


# A Raft server that has lost its disk must rejoin under a new ID, and this service's IDs are fixed.
@shoal.testing.faults(without=["disk"])
async def test_acknowledged_writes_are_kept(cluster):
    """Whatever fails, every acknowledged key can be read at the end."""
    acknowledged = []
    client = asyncio.create_task(write_keys(cluster, acknowledged))
    await cluster.run(
        raft_service.main,
        virtual_minutes=1.25,
        arguments=lambda host: ["data", host.name, *host.peers],
    )
    client.cancel()
    assert len(acknowledged) > 40
    lost = [key for key in acknowledged if await request("n1", f"get {key}") != "yes"]
    assert not lost, f"lost {lost}"


def test_a_missing_fsync_is_found(monkeypatch):
    """With the planted mistake, a power cut damages the log or loses acknowledged keys."""
    monkeypatch.setattr(shoal.disk.Directory, "sync", lambda *_: None)
    with pytest.raises((WalCorrupted, AssertionError), match="loses unsynced data"):
        test_acknowledged_writes_are_kept()
