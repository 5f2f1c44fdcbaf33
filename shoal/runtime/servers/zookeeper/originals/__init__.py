"""Imports data from Apache ZooKeeper.

`files` reads ZooKeeper's snapshots and transaction logs, `tree` replays the transactions, and
`importing` writes the result into the data directory of a new server.
"""
