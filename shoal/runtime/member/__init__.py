"""A running cluster member, which provides membership, events, queries and network coordinates.

| module | contents |
|---|---|
| member.py | `Member`, the class that applications use |
| core.py | `MemberCore`, which runs on the background I/O thread |
| platform.py, application.py | its sockets and files, and the hooks of a program that embeds it |
| options.py | validation of the arguments of `Member` and its methods |
| discovery.py, seeds.py | finding the cluster, and following changes of the host's address |
| keys.py | choosing among several encryption keys |
| list_remote.py, remote_member.py | fetching a cluster's member list without joining the cluster |
| streams.py | events and query responses as asynchronous iterators |
| ring.py | the consistent hash ring |
| log_messages.py, metrics.py | log lines and metrics |

The state machine `shoal.serf.agent.SerfAgent` makes all protocol decisions. The simulator in
`memberlist.testing` can run the same state machine.
"""
