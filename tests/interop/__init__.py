"""Interoperability tests against upstream programs, over loopback."""
