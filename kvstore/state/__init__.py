"""The replicated state, and the invariants between its parts.

- state: the complete state, through which every change to a key passes;
- tree: records, their order and their history; built on history, directories and ordered;
- sessions, deadlines, sequences, quotas: the other state that depends on keys and time;
- tables: dicts that support point-in-time views;
- digest, invariants: consistency checks between replicas, and between parts of the state.
"""
