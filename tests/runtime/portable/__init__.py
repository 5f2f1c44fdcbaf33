"""Tests that run on Linux, macOS and Windows, and under Wine. They need no `conftest.py`."""
