"""Tests of the runtime: drivers on real loopback sockets, and commands as processes."""
