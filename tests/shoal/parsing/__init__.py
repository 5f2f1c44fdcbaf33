"""Tests of `shoal.parsing`."""
