"""Tests of the whole repository: its layout, API, manual and examples."""
