"""Three drivers that run a state machine on real sockets, and their shared code."""
