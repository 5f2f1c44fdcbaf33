"""Tests of `shoal.compat`."""
