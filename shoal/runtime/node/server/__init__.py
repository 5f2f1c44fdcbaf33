"""The server side of a node: the listener, peer connections and the log writer."""
