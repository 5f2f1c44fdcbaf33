"""ZooKeeper's API on top of the key-value store: znodes, transactions, sessions and watches.

`Zookeeper` is the server, `Session` is one client's session, and `values` has the requests and
responses.

The dialect differs from ZooKeeper 3.8 in these ways:

- "/zookeeper" does not exist, and quotas are set with the store's `SetQuota` command;
- there are no access control lists, `reconfig` or `whoAmI`;
- only pings renew a session, whereas in ZooKeeper any request renews the session; session IDs are
  sequential and need no password;
- sessions, containers and TTL nodes expire exactly at their deadline, not at the next tick or
  minute;
- versions and sequence numbers keep increasing, whereas ZooKeeper's wrap at 31 bits;
- if a transaction sets a node's data several times, each write increments the node's `version`, but
  only up to a total of 524,287 such extra increments per node;
- timestamps stop advancing after the year 2527;
- if code outside the dialect changes the store, watches fire only for the net change that each
  command makes to each node;
- for nodes more than 30 levels deep, the reported `pzxid` depends on how much change history the
  store has retained.
"""

from __future__ import annotations

from kvstore.dialects.zookeeper.server import CONFIG, TICK_TIME, Session, Zookeeper

__all__ = ["CONFIG", "TICK_TIME", "Session", "Zookeeper"]
