"""The replicated state. `replica` applies requests from the log, and `reads` serves reads.

`access` holds the ACLs, and `loading` converts an imported znode tree into replicated state.
"""
