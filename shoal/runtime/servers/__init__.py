"""Servers that are compatible with Consul, etcd and ZooKeeper."""
