"""Tests of `shoal.process`."""
