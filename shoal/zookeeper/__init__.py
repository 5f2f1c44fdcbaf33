"""A ZooKeeper made of Shoal's machines: `shoal zookeeper` in operation, `server` in tests.

    with shoal.zookeeper.server() as zookeeper:
        client = KazooClient(str(zookeeper))

Its manual is the `README.md` of this folder.
"""

from __future__ import annotations

from shoal.frontend.testing import RunningServer
from shoal.zookeeper.testing import server

__all__ = ["RunningServer", "server"]
