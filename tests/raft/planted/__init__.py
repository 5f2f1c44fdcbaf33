"""Known bugs of Raft servers, planted one by one, and the tests that kill each.

`python -m tests.raft.planted` plants every bug in turn and prints which test detected it and how
quickly; see `--help`. Each bug either occurred in a real implementation or is a one-word change to
a safety rule. For unanticipated bugs, `python -m tests.raft.broken` mutates every part of a module.
"""
