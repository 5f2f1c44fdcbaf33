"""Durations, text files and configuration values, as people write them."""
