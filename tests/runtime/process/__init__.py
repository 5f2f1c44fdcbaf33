"""Tests of `shoal.runtime.process`."""
