"""Parsers for durations, text files and configuration values."""
