"""The blocking twin of `shoal.Node`."""

from __future__ import annotations

from typing import Any

from shoal.engine.backend import core
from shoal.engine.proxies import same_docstring, same_signature
from shoal.node import node
from shoal.node.core import NodeCore
from shoal.sync.blocking import awaited, entered, iterated
from shoal.sync.member import Members


@same_docstring(node.Node)
class Node(Members[NodeCore]):
    """A node for programs without asyncio, with the methods of `shoal.Node`.

    A `with node.lock(...)` block can't be interrupted when its lock is lost: check
    `lock.is_held` before each step that only the holder may do. Its end raises `LockLost`.
    """

    @same_signature(NodeCore)
    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(core(NodeCore)(*args, **options))

    execute = awaited(NodeCore.execute)
    read = awaited(NodeCore.read)
    wait = awaited(NodeCore.wait)
    get = awaited(NodeCore.get)
    put = awaited(NodeCore.put)
    delete = awaited(NodeCore.delete)
    delete_all = awaited(NodeCore.delete_all)
    list = awaited(NodeCore.list)
    keys = awaited(NodeCore.keys)
    transact = awaited(NodeCore.transact)
    watch = iterated(NodeCore.watch)
    watch_all = iterated(NodeCore.watch_all)
    lock = entered(NodeCore.lock)
