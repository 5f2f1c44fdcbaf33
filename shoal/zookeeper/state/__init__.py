"""The replicated state: `replica` runs requests from the log, and `reads` are answered beside it.

`access` keeps who may do what; `loading` takes over the nodes of another ZooKeeper.
"""
