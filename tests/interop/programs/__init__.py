"""Tests that run third-party programs against Shoal's Consul, etcd and ZooKeeper servers."""
