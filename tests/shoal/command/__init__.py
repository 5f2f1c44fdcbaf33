"""Tests of `shoal.command`."""
