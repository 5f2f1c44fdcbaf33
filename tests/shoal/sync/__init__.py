"""Tests of `shoal.sync`."""
