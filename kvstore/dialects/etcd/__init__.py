"""etcd's version 3 API over the store: keys, transactions, leases, compaction and watches.

The class `Etcd` implements the API as method calls, and the module `messages` defines the request
and response types. This package (the etcd dialect) does not implement HTTP or gRPC.

>>> from kvstore.dialects.etcd.messages import Compare, PutRequest, TxnRequest
>>> etcd = Etcd()
>>> seen = etcd.put(PutRequest(b"config", b"v1")).revision
>>> unchanged = Compare(b"config", "MOD", "EQUAL", seen)
>>> etcd.txn(TxnRequest((unchanged,), success=(PutRequest(b"config", b"v2"),))).succeeded
True

By default, a store uses log indexes as revisions. A store created with this package's `CONFIG`
instead numbers revisions consecutively, as etcd does (see `Config.counted_from`). A store created
with another configuration switches permanently to consecutive revisions at the first write through
`Etcd`. Revisions created after the switch are greater than every log index that the store had
applied before.

The main differences from etcd 3.4 are:

- compacting at revision 1 discards nothing and may be repeated; etcd rejects a repetition;
- a watch that starts at the compacted revision reports a deletion made at that revision; etcd omits
  that deletion;
- in a sorted range response, keys with equal sort values stay in key order; in etcd their order is
  undefined;
- a watch gets no progress notification while its start revision is later than the store's next
  revision; etcd 3.4.23 sends such notifications;
- generated lease IDs are derived from the log index; etcd uses its request ID generator.
"""

from __future__ import annotations

from kvstore.dialects.etcd.server import CONFIG, LEASE_TTL_MAX, LEASE_TTL_MIN, Etcd
from kvstore.dialects.etcd.watches import WatchStream

__all__ = ["CONFIG", "LEASE_TTL_MAX", "LEASE_TTL_MIN", "Etcd", "WatchStream"]
