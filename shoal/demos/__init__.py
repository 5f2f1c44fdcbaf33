"""The demonstrations for `shoal cluster`, `shoal coordinates` and `examples/replicated_kv.py`."""
