"""Access tokens on the clients' port. Only `calls` can be imported without kvstore.

The server writes a client's credential into each request, and the store verifies it when it runs
the request. This server's replica may be behind, so the server's own checks only keep strangers and
readers out of the log, and a quorum check precedes each of their refusals.

| Module | Job |
|---|---|
| `gate` | the one place that each call passes |
| `identities` | who has a secret, and whether a call needs one |
| `permissions` | what each call and route needs |
| `payloads` | writes the credential into a command or a query |
| `commands` | does that for the requests of Raft sessions |
| `session_ids` | gives each token its own IDs for those sessions |
| `quorum_checks` | brings the replica up to date |
| `tokens` | adds and lists tokens |
"""
