"""Runs a test once per seed, minimises the faults that cause a failure, and reports it."""
