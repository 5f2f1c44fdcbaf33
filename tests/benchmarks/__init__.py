"""Benchmarks that are run manually. No test depends on their timings."""
