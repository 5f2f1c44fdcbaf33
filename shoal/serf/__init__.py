"""`SerfAgent`, which combines `memberlist`, `serfevents` and `vivaldi` without I/O.

| module | contents |
|---|---|
| agent.py, routing.py, coordinates.py | `SerfAgent` |
| errors.py | its exceptions, each a subclass of `memberlist`'s and of `serfevents`' |
| pool.py | the datacenter check for joining a Consul gossip pool |

The command `shoal agent`, which runs it, is in `shoal.runtime.serf`.
"""
