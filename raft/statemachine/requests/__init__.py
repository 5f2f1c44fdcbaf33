"""Tracks each of this server's requests, from its start to its outcome.

This code runs on the machine's thread. Of the other folders, it may import `overload` and
`replicated`. Numbers are sections of Ongaro's dissertation.

- `commands`: `submit`, in the server's own client session (6.3).
- `outbox`: forwarding to the leader, and retries (6.2); `pipeline`: their flow control.
- `proposals`: `execute` and `hold_versions` at the leader; `forwarded`: `execute` at a follower.
- `queries`: `query` (6.4).
"""
