"""Nodes on loopback sockets, with short timeouts."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import memberlist
import raft
import serfevents
from shoal import Node
from tests.support.ports import free_place

#: Seconds after which a test is stuck; only failures use them up.
TIMEOUT = 60.0

QUICK = memberlist.Config.local(probe_interval=0.3, probe_timeout=0.1, gossip_interval=0.05)
LIMITS = serfevents.Config(leave_propagate_delay=0.05)
CONSENSUS = raft.Config(election_timeout=0.5, heartbeat_interval=0.05)


def play(story: Callable[[], Coroutine[Any, Any, None]]) -> None:
    """Run a scenario to completion, and check that it leaves no task behind."""

    async def watched() -> None:
        before = asyncio.all_tasks()
        async with asyncio.timeout(TIMEOUT):
            await story()
        await asyncio.sleep(0)
        assert asyncio.all_tasks() == before

    asyncio.run(watched())


def node(name: str, path: Path | None = None, **options: Any) -> Node:
    usual: dict[str, Any] = {
        "bind": free_place(),  # Any connection could take an ephemeral port before a restart.
        "profile": QUICK,
        "limits": LIMITS,
        "consensus": CONSENSUS,
        "directory": None if path is None else path / name,
    }
    return Node(name, **(usual | options))


def where(other: Node) -> str:
    return f"127.0.0.1:{other.address[1]}"


def leads(each: Node) -> bool:
    store = each.machine.store
    return store is not None and store.raft.role is raft.Role.LEADER


async def three(stack: AsyncExitStack, path: Path) -> list[Node]:
    """Start three servers that found a cluster."""
    nodes = [await stack.enter_async_context(node("n1", path, expect=3))]
    for name in ("n2", "n3"):
        joined = node(name, path, expect=3, join=[where(nodes[0])])
        nodes.append(await stack.enter_async_context(joined))
    return nodes
