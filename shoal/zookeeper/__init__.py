"""A ZooKeeper-compatible server. Run `shoal zookeeper` in production; call `server()` in tests.

with shoal.zookeeper.server() as zookeeper:
    client = KazooClient(str(zookeeper))
"""

from __future__ import annotations

from shoal.runtime.servers.common.testing import RunningServer
from shoal.zookeeper.testing import server

__all__ = ["RunningServer", "server"]
