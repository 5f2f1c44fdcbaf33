"""The import of an Apache ZooKeeper's data.

`files` reads its snapshots and transaction logs, `tree` replays the transactions, and `importing`
writes the result into the data directory of a new server.
"""
