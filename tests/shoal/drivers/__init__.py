"""Tests of `shoal.drivers`."""
