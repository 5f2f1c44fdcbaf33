"""Snapshots in the format that `etcdctl` saves and restores: etcd's bbolt database file.

`bolt_pages`, `bolt_writer` and `bolt_reader` implement the file format. `saving` and `loading`
convert the server's state to and from the bbolt buckets that etcd uses. `restoring` starts a new
cluster from a snapshot.
"""
