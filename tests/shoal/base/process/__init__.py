"""Tests of `shoal.base.process`."""
