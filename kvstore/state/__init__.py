"""The replicated state, and the invariants between its parts.

- state: the complete state, which keeps its parts consistent when a key changes;
- tree: the key-value records, in key order and with their change history; built on the modules
  history, directories and ordered;
- sessions, deadlines, sequences, quotas: sessions, expiry times, counters for sequential keys, and
  per-prefix quotas;
- tables: dicts that support point-in-time views;
- digest, invariants: consistency checks between replicas, and between parts of the state.
"""
