"""Each member's key-value state, replicated by gossip; see `memberlist.MemberState`.

Read `messages` (stamps and deltas), `copies` (the stored states), `gossip` (the protocol),
`transfers` (large states) and `absence` (owners that no longer take part), in that order.

Invariants:

1. Only the owner writes to a generation, and each change raises its version. One generation and
   version therefore identify one state. An owner that hears otherwise starts a new generation.
2. A copy is a state that its owner once had, or the empty state from `absence`. A delta is applied
   only if it leaves no gap, and if the result has the checksum and the size in its stamp.
3. A copy never goes back. Its version only rises, and it moves only to a generation that lists the
   current one as replaced. The last stamp of a forgotten owner keeps this true if it returns.
4. A copy has every tombstone above its `floor`. A peer whose version is below that may have missed
   a deletion, so it gets the whole state.
5. A bucket's hash is the XOR of its stamps' hashes, so equal copies give equal hashes in any order.
   Rumours and transfers may be lost: anti-entropy alone makes the copies converge.
6. Only members in the member table have copies. One state, all states and all tombstones each stay
   within their size limit; a state that would exceed one is refused.
"""
