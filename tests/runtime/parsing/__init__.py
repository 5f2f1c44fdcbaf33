"""Tests of `shoal.base.parsing`."""
