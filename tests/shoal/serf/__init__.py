"""Tests of `shoal.runtime.serf`."""
