"""Watches and blocking queries, which are local to a replica and are never replicated.

- watches: the registry of all watches of a store;
- values: the arguments and results of watches;
- index: a lookup structure that finds the watches that match a changed key;
- groups: one entry in that index for all watches of the same keys;
- search: finds the changes that a watch has missed;
- events: the events that watches share;
- cursor, wait: the state of one watch and of one blocking query.
"""
