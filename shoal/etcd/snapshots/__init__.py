"""Snapshots in the format that `etcdctl` saves and restores: etcd's bbolt database file.

`bolt_pages`, `bolt_writer` and `bolt_reader` implement the file format. `saving` and
`loading` implement etcd's schema. `restoring` starts a new cluster from a snapshot.
"""
