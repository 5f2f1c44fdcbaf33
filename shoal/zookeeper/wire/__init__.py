"""ZooKeeper's wire protocol: `jute` encodes its types, and `requests` the client requests."""
