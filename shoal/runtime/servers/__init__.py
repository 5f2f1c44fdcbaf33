"""Servers that are compatible with Consul, etcd and ZooKeeper, each in the folder of that name.

Code that several of them use belongs in `common`. Their test servers are public, and are in
`shoal.consul`, `shoal.etcd` and `shoal.zookeeper`.
"""
