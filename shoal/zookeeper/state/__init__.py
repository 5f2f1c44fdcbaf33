"""The replicated state: `replica` runs requests from the log, and `reads` serves the others.

`access` holds the ACLs, and `loading` converts an imported tree.
"""
