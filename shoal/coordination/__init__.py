"""The key-value API, watches and locks, written once for every kind of store."""
