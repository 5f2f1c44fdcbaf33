"""Members and nodes without asyncio: for Flask, Django, scripts and threads.

    with shoal.sync.Member("web1", join=["db.internal"]) as member:
        member.fire("deploy", b"v1.2")
        for answer in member.query("uptime"):
            print(answer.source, answer.payload)

    with shoal.sync.Node("n1", directory="data") as node:
        node.put("config", b"v2")
        with node.lock("cron") as lock:
            print(lock.fencing)

Everything is called as on the asyncio classes, without `await`, from any thread, also under gevent;
`timeout` limits what blocks.
"""

from shoal.sync.blocking import timeout
from shoal.sync.member import Member
from shoal.sync.node import Node

__all__ = ["Member", "Node", "timeout"]
