"""Watches and blocking queries, which are local to a replica and are never replicated.

- watches: the registry of all watches of a store;
- values: the arguments and results of watches;
- index: a lookup structure that finds the watches that match a changed key;
- cursor, wait: the state of one watch and of one blocking query.
"""
