"""A ZooKeeper-compatible server: `shoal zookeeper`."""
