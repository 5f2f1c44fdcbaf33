"""Runs a test once per seed, and searches for a small set of faults that reproduces a failure."""
