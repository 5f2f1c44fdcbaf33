"""Tests of `shoal.demos`."""
