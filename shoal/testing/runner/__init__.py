"""Runs a test once per seed, shrinks a failure and reports it."""
