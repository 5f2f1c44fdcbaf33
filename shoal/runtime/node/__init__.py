"""`Node`: a gossip member that is also a client, and optionally a server, of the replicated store.

| module | purpose |
|---|---|
| `node` | `Node`, the public class, which passes calls to the background thread |
| `core` | `NodeCore`, which runs on that thread |
| `settings`, `platform`, `application` | what a core is given: arguments, I/O and hooks |
| `parts` | `Server`, the parts of a core that has a directory |
| `readiness` | why a node is not ready |
| `embedded` | the base class of a server that embeds a node |
| `client` | requests (sans-I/O), their batches and retries, and connections to the servers |
| `admission` | the fair sharing of write capacity, in clients and servers (sans-I/O) |
| `server` | the listener, peer connections and the log writer |
| `cluster` | bootstrap, autopilot, clone detection, and the choice of a cluster (sans-I/O) |
| `state` | Raft and the store, snapshots, and the expiry of keys and sessions (sans-I/O) |
| `objects` | replicated objects: an application's classes, replicated through the store's log |
| `wire` | framing, messages and TLS |
| `recovery` | restoring a cluster that has lost its quorum |
| `revisions` | the choice of the store's first revision after a recovery or a restore |
"""
