"""The bytes of ZooKeeper's protocol: `jute` has its types, `requests` what clients ask."""
