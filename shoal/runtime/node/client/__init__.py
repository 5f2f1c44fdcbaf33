"""The client side of a node, which finds the leader, retries requests and manages sessions."""
