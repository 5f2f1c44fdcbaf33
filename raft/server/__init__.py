"""One server, without what applications and drivers see of it: the paper, a section to a module.

In the order in which they are best read:

- `core`: the state of figure 2, which all others share; `log`: its entries.
- `server`: the rules for servers, which messages go where, and how the parts are wired.
- `elections`: timers, campaigns and votes (5.2, 5.4.1; dissertation 9.6).
- `leading`, `replication`, `progress`: what a leader does (5.3, 5.4.2), with `transfer` of
  leadership (dissertation 3.10); `following`: what a follower does (5.3).
- `succession`: when a leader gives up leadership unasked; `message_size`: what fits one message.
- `snapshot_sending`, `snapshot_receiving`: for followers that are behind the log's start (7).
- `streaming`: when the file of a streamed snapshot may be deleted.
- `durability`: what has to be on disk before a message leaves; `applying`: what is handed to the
  application, and when a configuration comes into force; `restoring`: the state after a restart.
- `reads` (8; dissertation 6.4), which `rounds` of heartbeats confirm, with leases.
- `forwarding`, and `open_proposals`, which reports to a former leader what became of its proposals.
"""
