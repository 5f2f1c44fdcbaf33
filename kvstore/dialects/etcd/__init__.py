"""etcd's version 3 API over the store: keys, transactions, leases, compaction and watches.

`Etcd` is the server, `messages` has its requests and responses. No module knows HTTP or gRPC.

>>> from kvstore.dialects.etcd.messages import Compare, PutRequest, TxnRequest
>>> etcd = Etcd()
>>> seen = etcd.put(PutRequest(b"config", b"v1")).revision
>>> unchanged = Compare(b"config", "MOD", "EQUAL", seen)
>>> etcd.txn(TxnRequest((unchanged,), success=(PutRequest(b"config", b"v2"),))).succeeded
True

`CONFIG` has the store count changes, as etcd does, instead of commands (`Config.counted_from`),
for ever. A store that was made with another configuration begins to count with the façade's first
write, above the indexes that it had.

It differs from etcd 3.4:

- compacting at revision 1 forgets nothing and may be repeated; etcd allows it once;
- a watch from the compacted revision on reports a deletion made there, which etcd loses;
- equal values stay in the order of keys when sorted; in etcd they have any order;
- a watch that starts at a later revision gets no progress report before that, as in etcd 3.5;
- lease ids that it chooses are counted, not drawn at random.
"""

from __future__ import annotations

from kvstore.dialects.etcd.server import CONFIG, LEASE_TTL_MAX, LEASE_TTL_MIN, Etcd

__all__ = ["CONFIG", "LEASE_TTL_MAX", "LEASE_TTL_MIN", "Etcd"]
