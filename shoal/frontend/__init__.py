"""Code that Shoal's etcd-compatible and ZooKeeper-compatible servers share.

The module `server` has the base class of both servers, `node` has the Shoal node that runs gossip
and Raft for a server, and `replica` executes requests from the Raft log. `restarts` restarts a
server that stopped because its disk was full, and `tls` configures TLS on the client ports.
`testing` runs a server inside a test, and `faults` injects faults between that server and its
clients.
"""
