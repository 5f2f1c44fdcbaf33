"""The internals of one server: the Raft algorithm, with one module for each part.

The modules are listed in a suggested reading order. Numbers in parentheses are sections of the Raft
paper, or of Ongaro's dissertation where noted.

- `core`: the state of figure 2, which all modules share; `log`: the log entries.
- `server`: the rules for servers, message dispatch, and the construction of the objects that the
  other modules define.
- `elections`: timers, campaigns and votes (5.2, 5.4.1; dissertation 9.6).
- `leading`, `replication`, `progress`: the leader's rules (5.3, 5.4.2); `transfer`: leadership
  transfer (dissertation 3.10); `following`: the follower's rules (5.3); `early_messages`: the
  follower's buffer for messages that arrive out of order.
- `succession`: when a leader steps down voluntarily; `message_size`: message size limits.
- `snapshot_sending`, `snapshot_receiving`: snapshot transfer to followers that need compacted
  entries (7); `window`: flow control for snapshots and for followers that catch up.
- `streaming`: when to delete the file of a snapshot that is stored on disk instead of in memory.
- `durability`: what must be on disk before a message is sent; `applying`: delivery to the
  application, and when a configuration takes effect; `restoring`: the state after a restart.
- `reads`: linearizable reads (8; dissertation 6.4); `rounds`: the heartbeat rounds and leases with
  which a leader confirms its leadership for those reads.
- `forwarding`: proposals made at followers; `open_proposals`: the outcomes of a former leader's
  proposals.
- `forcing`: configurations that take effect without consensus, at bootstrap or after the loss of a
  quorum.
- `witnesses`: the checks that keep a witness from becoming a full member.
"""
