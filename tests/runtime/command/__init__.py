"""Tests of `shoal.runtime.command`."""
