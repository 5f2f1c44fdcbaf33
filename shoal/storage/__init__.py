"""A server's files: the Raft log directory and its lock."""
