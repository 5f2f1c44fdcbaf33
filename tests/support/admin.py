"""Running clusters, and `shoal store` commands against them."""

from __future__ import annotations

import asyncio

import pytest

from shoal.command.main import main
from tests.support.nodes import leads, node, where
from tests.support.waiting import until


def is_ready(each):
    return not each.why_not_ready()


async def cluster(stack, path, size, **options):
    """Start servers, and return them once all are ready, the leader first."""
    nodes = [await stack.enter_async_context(node("n1", path, expect=size, **options))]
    for number in range(2, size + 1):
        joined = node(f"n{number}", path, expect=size, join=[where(nodes[0])], **options)
        nodes.append(await stack.enter_async_context(joined))
    await until(lambda: all(map(is_ready, nodes)))
    return sorted(nodes, key=leads, reverse=True)


async def store(at, *words):
    """Run `shoal store`, and return its exit code."""
    return await asyncio.to_thread(main, ["store", *words, "--at", where(at)])


@pytest.fixture(autouse=True)
def _no_signal_handlers(monkeypatch):
    """The commands run on a thread, which cannot install signal handlers."""
    monkeypatch.setattr("shoal.runtime.command.store.connection.run", asyncio.run)
