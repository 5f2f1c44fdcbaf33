"""Tests of `shoal.serf`."""
