"""Code that Shoal's etcd-compatible and ZooKeeper-compatible servers share.

The package has these modules:

- `server`: the base class of both servers.
- `node`: the Shoal node that runs gossip and Raft for a server.
- `replica`: executes requests from the Raft log.
- `restarts`: restarts a server that stopped because its disk was full.
- `tls`: configures TLS, mainly on the client ports.
- `testing`: the interface of all test servers, including Consul's and Shoal's own.
- `child`, `child_main`: the child process in which test servers run.
- `hosting`, `node_hosting`: start, stop and reset the servers in that process.
- `faults`: injects faults between such a test server and its clients.
"""
