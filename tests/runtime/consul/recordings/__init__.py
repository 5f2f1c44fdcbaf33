"""Recordings of a real Consul, and the scripts that replay them."""
