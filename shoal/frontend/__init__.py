"""Shared code for servers that implement another product's protocol on a replicated state.

`server` is the base class of such a server, `node` is its cluster member, and `replica` executes
requests from the log. `restarts` restarts a server after a full disk, and `tls` configures its
client ports. `testing` runs a server inside a test, and `faults` injects faults between that server
and its clients.
"""
