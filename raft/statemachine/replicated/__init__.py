"""The state that every replica keeps beside the application's, and its formats.

Both threads use this code, each with its own mutable objects. It imports no other folder.

- `state`: the formats of entries and snapshots, and the session table.
- `runs`: finds the commands that share their bookkeeping.
- `control`: the record of versions and digests.
- `clock`: the cluster's time.
- `origin`: tells apart clusters with the same ID.
- `preloaded`: the data that the applications hold at bootstrap.
- `backups`, `tail`: a backup, and the unapplied entries that it includes.
"""
