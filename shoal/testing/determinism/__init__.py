"""`check_determinism`: one process records a log and its outputs, and others replay it.

- `check`: the entry point, and the search for the cause of a difference;
- `factors`: how the processes differ;
- `processes`: starting them, and importing the factory there;
- `replica`: what they run; `values`: how they compare outputs.
"""
