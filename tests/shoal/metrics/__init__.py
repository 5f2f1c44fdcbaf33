"""Tests of `shoal.metrics`."""
