"""ZooKeeper's API on top of the key-value store: znodes, transactions, sessions and watches.

`Zookeeper` is the server, and `ZookeeperSession` is one client's session. The module `values`
defines the request and response types.

The main differences between this package (the ZooKeeper dialect) and ZooKeeper 3.8 are:

- "/zookeeper" does not exist by default;
- a session enforces only the quotas that are set with the store's `SetQuota` command, and not
  the quotas under "/zookeeper/quota";
- there are no access control lists, `reconfig` or `whoAmI`;
- only pings renew a session, whereas in ZooKeeper any request renews the session;
- session IDs are derived from the log index, and sessions have no password;
- by default, sessions, containers and TTL nodes expire at the first `Zookeeper.tick` call at which
  they are due, whereas ZooKeeper checks sessions once per `tickTime` and nodes once per minute;
- versions and sequence numbers keep increasing, whereas in ZooKeeper they overflow after 2**31 - 1;
- if one transaction writes a node several times, each repeated write increments the node's
  `version`, as in ZooKeeper, but only for the first 524,287 repeated writes in the node's lifetime;
- a node's stored `mtime` stops advancing in the year 2527;
- a command that is applied directly to the store triggers watches only if its result is passed to
  `Zookeeper.publish`, and the watches then report only the command's net change to each node;
- for nodes more than 30 levels deep, the reported `pzxid` depends on how much change history the
  store has retained.
"""

from __future__ import annotations

from kvstore.dialects.zookeeper.server import CONFIG, TICK_TIME, Zookeeper, ZookeeperSession

__all__ = ["CONFIG", "TICK_TIME", "Zookeeper", "ZookeeperSession"]
