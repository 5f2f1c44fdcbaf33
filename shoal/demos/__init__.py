"""The demonstrations behind `shoal cluster`, `shoal coordinates` and `replicated_kv.py`."""
