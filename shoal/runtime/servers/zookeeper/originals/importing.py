"""`shoal zookeeper import`: creates a server's data directory from Apache ZooKeeper's files.

The command starts a temporary standalone server, which writes the imported znodes to its Raft log.
Servers that join later receive the znodes through Raft replication.
"""

from __future__ import annotations

import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from kvstore.dialects.zookeeper.nodes import Node, parent_of
from kvstore.dialects.zookeeper.values import Stat
from shoal.base.parsing.text import printable
from shoal.base.platforms import sync_path
from shoal.errors import CannotStart
from shoal.runtime.servers.zookeeper.ensemble import ZookeeperNode, private_key
from shoal.runtime.servers.zookeeper.originals.files import (
    NotReadable,
    find_files,
    read_directories,
)
from shoal.runtime.servers.zookeeper.originals.tree import Tree
from shoal.runtime.servers.zookeeper.settings import Settings
from shoal.runtime.servers.zookeeper.state.access import is_valid
from shoal.runtime.servers.zookeeper.state.loading import encode_tree
from shoal.runtime.servers.zookeeper.state.replica import IMPORT
from shoal.runtime.servers.zookeeper.wire.requests import REQUEST_SIZE_LIMIT, Acl

#: The maximum number of bytes of the encoded tree in one log entry.
ENTRY_SIZE: Final = 2 << 20

#: The timeout in seconds for committing and applying one log entry of an import. The timeout is
#: long because applying the last entry builds the whole tree.
ENTRY_TIMEOUT: Final = 3600.0


async def import_directory(
    directory: Path,
    settings: Settings,
    log_directory: Path | None = None,
    *,
    snapshot_only: bool = False,
    skip_digest: bool = False,
) -> str:
    """Import the data of a stopped Apache ZooKeeper server, and return a report.

    A failed import can safely be repeated.

    Args:
        directory: ZooKeeper's `dataDir`.
        settings: The settings of the new server.
        log_directory: ZooKeeper's `dataLogDir`. If this is None and `directory` contains no
            transaction log, the log directory in `settings` is used.
        snapshot_only: Whether to continue if the snapshot needs a transaction log but none exists.
        skip_digest: Whether to accept data that does not match the digest that ZooKeeper recorded.

    Raises:
        CannotStart: The server already has data, or ZooKeeper's files cannot be imported.
    """
    target = settings.state_directory
    if target.exists():
        raise CannotStart(f"{target} already contains the data of a Shoal server")
    try:
        if log_directory is None and not find_files([directory], "log"):
            log_directory = settings.log_directory
        directories = [directory] if log_directory is None else [directory, log_directory]
        found = read_directories(directories, snapshot_only=snapshot_only, skip_digest=skip_digest)
        tree, report = found.tree, found.report
        report += _warnings(tree, settings)
        # Start a new epoch, as a new ZooKeeper leader does, so that no client has seen the new
        # zxids.
        zxid = found.epoch + 1 << 32
        await _write(encode_tree(_persistent_nodes(tree, zxid), zxid), settings)
    except (NotReadable, OSError) as error:
        raise CannotStart(str(error)) from error
    ephemeral = sum(node.is_ephemeral for node in tree.nodes.values())
    report.append(
        f"imported {len(tree.nodes) - ephemeral} nodes, up to zxid {tree.zxid:#x}; "
        f"left out {ephemeral} ephemeral nodes; zxids continue from {zxid:#x}"
    )
    return "\n".join(map(printable, report))


def _warnings(tree: Tree, settings: Settings) -> Iterator[str]:
    """Yield warnings about znodes larger than `jute.maxbuffer`, and about unsupported ACLs.

    Raises:
        NotReadable: A znode has more than `REQUEST_SIZE_LIMIT` bytes of data.
    """
    unsupported: dict[str, list[str]] = {}
    for path, node in tree.nodes.items():
        size = len(node.data or b"")
        if size > REQUEST_SIZE_LIMIT:
            raise NotReadable(
                f"the node {path} has {size} bytes of data; the limit is {REQUEST_SIZE_LIMIT}"
            )
        if size > settings.packet:
            yield (
                f"warning: the node {path} has {size} bytes of data; raise jute.maxbuffer if "
                "clients must write data of this size"
            )
        for scheme in {entry.scheme for entry in node.acl if not is_valid(entry)}:
            unsupported.setdefault(scheme, []).append(path)
        if not node.acl:
            unsupported.setdefault("unknown", []).append(path)
    for scheme, paths in sorted(unsupported.items()):
        yield (
            f"warning: {len(paths)} nodes, such as {min(paths)}, have ACL entries of the scheme "
            f"{scheme}, which match no client in Shoal; change these ACLs as the super user "
            "(DigestAuthenticationProvider.superDigest) or with skipACL=yes"
        )


def _persistent_nodes(tree: Tree, zxid: int) -> Iterator[tuple[str, Node, Acl]]:
    """Yield the path, content and ACL of each non-ephemeral znode.

    Each znode's `Stat` is computed as if the transaction `zxid` had deleted all ephemeral znodes.
    """
    children: Counter[str] = Counter()
    changed: dict[str, int] = {}
    for path, node in tree.nodes.items():
        if path != "/":
            parent = parent_of(path)
            children[parent] += not node.is_ephemeral
            changed[parent] = max(changed.get(parent, 0), zxid if node.is_ephemeral else node.czxid)
    for path, node in tree.nodes.items():
        if node.is_ephemeral:
            continue
        count, czxid = children[path], max(node.czxid, 1)  # the store has no revision 0
        stat = Stat(
            czxid=czxid,
            mzxid=max(node.mzxid, czxid),
            ctime=node.ctime,
            mtime=node.mtime,
            version=node.version,
            cversion=2 * max(node.creates % 2**32, count) - count,
            aversion=node.aversion,
            ephemeralOwner=0,
            dataLength=len(node.data or b""),
            numChildren=count,
            pzxid=max(node.pzxid, czxid, changed.get(path, 0)),
        )
        yield path, Node(node.data, stat, node.lifetime), node.acl


async def _write(data: bytes, settings: Settings) -> None:
    """Write the encoded znode tree `data` to a new Raft log in `settings.state_directory`.

    The log is written in a temporary directory, which is renamed once the log is complete.
    """
    partial = settings.state_directory.with_suffix(".importing")
    shutil.rmtree(partial, ignore_errors=True)
    async with ZookeeperNode(
        settings.name,
        directory=partial,
        bind="127.0.0.1:0",
        key=private_key(),
        timeout=ENTRY_TIMEOUT,
    ) as node:
        for at in (*range(0, len(data), ENTRY_SIZE), len(data)):
            _, error = await node.run(IMPORT, data[at : at + ENTRY_SIZE])
            if error is not None:
                raise CannotStart(f"the imported tree was rejected: {error}")
    partial.rename(settings.state_directory)
    sync_path(settings.directory)
