"""Tests of `shoal.node`."""
