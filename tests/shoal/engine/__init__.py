"""Tests of `shoal.engine`."""
