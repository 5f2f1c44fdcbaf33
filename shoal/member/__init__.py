"""A running member of a cluster: membership, events, queries and coordinates on one address.

| module | what it owns |
|---|---|
| member.py | `Member`: what an application calls |
| core.py | `MemberCore`: what runs on the engine |
| view.py | what it knows of the others |
| search.py | how it finds them, and stays reachable when its host moves |
| asking.py, push_pull.py, unreachable.py | asking a member for the others, without joining |
| streams.py | events and answers, as `async for` reads them |
| seeds.py | the addresses and DNS names to begin with |
| narration.py | what is logged |

`shoal.serf.agent.SerfAgent` makes all decisions; it also runs in `memberlist.testing`.
"""
