"""Drivers for the sans-I/O state machines.

Three socket drivers run a gossip state machine on asyncio, `selectors` or threads. `many_groups`
runs many Raft groups in one process.
"""
