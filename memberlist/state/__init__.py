"""Each member's key-value state, replicated by gossip; see `memberlist.MemberState`."""
