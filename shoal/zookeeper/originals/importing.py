"""`shoal zookeeper import`: has a new server begin with the nodes of a real ZooKeeper.

A server alone takes them into its log. Others that join it copy them.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

from attrs import evolve

from shoal.errors import CannotStart
from shoal.zookeeper.originals.reading import NotReadable, Tree, read_directory
from shoal.zookeeper.serving import Server
from shoal.zookeeper.settings import Settings
from shoal.zookeeper.state.loading import Row

#: Bytes of data in one entry of the log.
ENTRY_SIZE: Final = 1 << 20


async def import_directory(directory: Path, settings: Settings) -> str:
    """Give a new server the nodes of a directory; return what it has in words.

    Raises:
        CannotStart: The server has data, or the directory can't be read.
    """
    if (settings.directory / "shoal").exists():
        raise CannotStart(f"{settings.directory} has data of a server of ours already")
    try:
        tree = read_directory(directory)
    except (NotReadable, OSError) as error:
        raise CannotStart(str(error)) from error
    alone = evolve(settings, client=("127.0.0.1", 0), secure=None, members={})
    count = 0
    async with Server(alone) as server:
        await server.ready()
        for rows in _entries(tree):
            await server.sessions.load(rows)
            count += len(rows)
    left = len(tree.nodes) - count
    return f"{count} nodes, up to zxid {tree.zxid:#x}; {left} ephemeral ones were left out"


def _entries(tree: Tree) -> Iterator[list[Row]]:
    """Yield the nodes for each entry of the log, parents first."""
    rows: list[Row] = []
    size = 0
    for path, node in sorted(tree.nodes.items()):
        if node.is_ephemeral:
            continue
        acl = [(each.permissions, each.scheme, each.id) for each in node.acl]
        times = node.ctime, node.mtime
        rows.append((path, node.data, node.version, node.creates, *times, node.lifetime, acl))
        size += len(path) + len(node.data or b"")
        if size >= ENTRY_SIZE:
            yield rows
            rows, size = [], 0
    if rows:
        yield rows
