"""The pure replicated state: Raft with the key-value store, snapshots and expiry."""
