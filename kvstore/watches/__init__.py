"""Watches and blocking queries, which are local to a replica and are never replicated.

- watches: the hub, which manages all watches of a store;
- values: the arguments and results of watches;
- index: finds the watches of a key;
- cursor, wait: the state of one watch and of one blocking query.
"""
