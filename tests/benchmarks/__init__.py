"""Benchmarks. `python -m tests.benchmarks` prints the tables of the manual's performance pages."""
