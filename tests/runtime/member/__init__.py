"""Tests of `shoal.member`."""
