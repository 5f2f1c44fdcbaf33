"""The protocol between nodes: framing, messages and TLS."""
