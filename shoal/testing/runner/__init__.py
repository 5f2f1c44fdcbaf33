"""Runs a test once per seed, and reports a failure with a reduced set of faults that causes it."""
