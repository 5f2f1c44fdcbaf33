"""Watches and blocking queries: local, never replicated.

- watches: the hub of a store;
- the arguments and results of watches;
- finds the watches of a key;
- cursor, wait: the position of one watch; one blocking query.
"""
