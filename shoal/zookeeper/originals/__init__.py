"""The data of a real ZooKeeper: `reading` has its files, `importing` gives them to a new server."""
