"""Consul's key-value and session API on top of the store.

`Consul` is the server, and `messages` has its requests and responses. The dialect does not
implement HTTP, and represents headers and bodies as plain values.

The dialect differs from Consul 1.10 in these ways:

- a session requires a registered node and passing checks only after the first node has been
  registered;
- session IDs are derived from the log and may be any string; Consul's are UUIDs;
- lock delays are replicated in the store, so they survive a failover; Consul keeps them in each
  server's memory;
- an index never decreases, and changes to other keys never complete a blocking query for an absent
  key; Consul gives neither guarantee;
- keys are limited to 1,024 bytes; Consul's are limited only by the length of a URL;
- a transaction's size is the size of its shortest JSON encoding, not of the request body;
- `get-or-empty`, which Consul added in 1.13, is supported.
"""

from __future__ import annotations

from kvstore.dialects.consul.calls import CONFIG, VALUE_SIZE_MAX
from kvstore.dialects.consul.server import Consul

__all__ = ["CONFIG", "VALUE_SIZE_MAX", "Consul"]
