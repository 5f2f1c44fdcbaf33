"""Drivers that run a gossip state machine on asyncio, `selectors` or threads."""
