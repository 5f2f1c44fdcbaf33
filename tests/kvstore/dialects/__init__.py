"""Tests of the dialects alone. tests/interop compares them with the real servers."""
