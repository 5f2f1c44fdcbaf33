"""An etcd-compatible server: `shoal etcd`."""
