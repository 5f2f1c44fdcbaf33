"""A recorded etcd snapshot."""

from __future__ import annotations

from pathlib import Path

# Of etcd 3.4.23: 30 writes of k0 to k6, compacted at 12; a lease with a key, and `root`.
SNAPSHOT = Path(__file__).parents[2] / "runtime/etcd/vectors" / "etcd-3.4.23.snapshot.gz"
