"""The replicated state, and the invariants between its parts.

- the complete state, through which every change to a key passes;
- records, their order and their history; built on history, directories and ordered;
- the other state that depends on keys and time;
- dicts that support point-in-time views;
- consistency checks between replicas, and between parts of the state.
"""
