"""The client side of a node: finding the leader, retries and sessions."""
