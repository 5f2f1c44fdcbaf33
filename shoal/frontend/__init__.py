"""Servers that speak another product's protocol over a replicated state of their own.

`serving` is such a server and `node` its member of the cluster, which `direct` asks for clients, as
`asked` tells. `replica` runs requests from the log, and `service` writes that. `testing` runs a
server beside a test, with `faults` between it and its clients.
"""
