"""Tests of `shoal.storage`."""
