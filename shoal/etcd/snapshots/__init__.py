"""Snapshots as `etcdctl` saves and restores them: files of bbolt, the database in a real etcd.

`bolt_pages`, `bolt_writer` and `bolt_reader` know the file; `saving` and `loading` what etcd keeps
in it. `restoring` has a new cluster begin with one.
"""
