"""The sans-I/O replicated state: Raft with the key-value store, snapshots and expiry."""
