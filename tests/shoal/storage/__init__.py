"""Tests of `shoal.disk`."""
