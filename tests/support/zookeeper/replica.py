"""Driving a replica by hand."""

from __future__ import annotations

import msgpack

from shoal.runtime.servers.zookeeper.state import replica as kinds
from shoal.runtime.servers.zookeeper.state.replica import ZookeeperReplica, encode_request


def run(replica, kind, *fields):
    zxid, result = msgpack.unpackb(replica.run(encode_request(kind, *fields)[1:], 0))
    assert not isinstance(result, str), result
    return zxid, result


def upgraded():
    """Return a replica, a session, and the zxid of the session's handshake."""
    replica = ZookeeperReplica()
    run(replica, kinds.CONFIGURE, b"")
    zxid, (session, _) = run(replica, kinds.OPEN, 10_000, b"password")
    return replica, session, zxid


def write(replica, session, connected_at, *requests, identities=()):
    _, results = run(replica, kinds.WRITE, 0, session, identities, requests, 0, connected_at)
    return [code for code, _, _ in results]


def restored(replica):
    copy = ZookeeperReplica()
    copy.restore(replica.snapshot())
    return copy
