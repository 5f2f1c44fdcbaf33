"""etcd's version 3 API over the store: keys, transactions, leases, compaction and watches.

`Etcd` is the server, and `messages` has its requests and responses. The dialect does not implement
HTTP or gRPC.

>>> from kvstore.dialects.etcd.messages import Compare, PutRequest, TxnRequest
>>> etcd = Etcd()
>>> seen = etcd.put(PutRequest(b"config", b"v1")).revision
>>> unchanged = Compare(b"config", "MOD", "EQUAL", seen)
>>> etcd.txn(TxnRequest((unchanged,), success=(PutRequest(b"config", b"v2"),))).succeeded
True

A store created with `CONFIG` numbers revisions consecutively, as etcd does, instead of using log
indexes (see `Config.counted_from`). A store created with another configuration switches permanently
to consecutive revisions at the dialect's first write, and its new revisions are greater than all
its existing indexes.

The dialect differs from etcd 3.4 in these ways:

- compacting at revision 1 discards nothing and may be repeated; etcd rejects a repetition;
- a watch that starts at the compacted revision reports a deletion made at that revision; etcd omits
  that deletion;
- sorting keeps equal values in key order; in etcd their order is undefined;
- a watch that starts at a future revision gets no progress notification before that revision, as in
  etcd 3.5;
- generated lease IDs are sequential, not random.
"""

from __future__ import annotations

from kvstore.dialects.etcd.server import CONFIG, LEASE_TTL_MAX, LEASE_TTL_MIN, Etcd

__all__ = ["CONFIG", "LEASE_TTL_MAX", "LEASE_TTL_MIN", "Etcd"]
